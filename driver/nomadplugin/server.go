package nomadplugin

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
)

type baseServer struct {
	nomadpb.UnimplementedBasePluginServer
	plugin Base
}

func (s *baseServer) PluginInfo(context.Context, *nomadpb.PluginInfoRequest) (*nomadpb.PluginInfoResponse, error) {
	return s.plugin.PluginInfo(), nil
}

func (s *baseServer) ConfigSchema(context.Context, *nomadpb.ConfigSchemaRequest) (*nomadpb.ConfigSchemaResponse, error) {
	return &nomadpb.ConfigSchemaResponse{Spec: s.plugin.ConfigSchema()}, nil
}

func (s *baseServer) SetConfig(_ context.Context, req *nomadpb.SetConfigRequest) (*nomadpb.SetConfigResponse, error) {
	return &nomadpb.SetConfigResponse{}, s.plugin.SetConfig(req)
}

type driverServer struct {
	nomadpb.UnimplementedDriverServer
	driver Driver
}

func (s *driverServer) TaskConfigSchema(context.Context, *nomadpb.TaskConfigSchemaRequest) (*nomadpb.TaskConfigSchemaResponse, error) {
	return &nomadpb.TaskConfigSchemaResponse{Spec: s.driver.TaskConfigSchema()}, nil
}

func (s *driverServer) Capabilities(context.Context, *nomadpb.CapabilitiesRequest) (*nomadpb.CapabilitiesResponse, error) {
	return &nomadpb.CapabilitiesResponse{Capabilities: s.driver.Capabilities()}, nil
}

func (s *driverServer) Fingerprint(_ *nomadpb.FingerprintRequest, stream grpc.ServerStreamingServer[nomadpb.FingerprintResponse]) error {
	ch, err := s.driver.Fingerprint(stream.Context())
	if err != nil {
		return err
	}
	return sendAll(stream.Context(), ch, stream.Send)
}

func (s *driverServer) TaskEvents(_ *nomadpb.TaskEventsRequest, stream grpc.ServerStreamingServer[nomadpb.DriverTaskEvent]) error {
	ch, err := s.driver.TaskEvents(stream.Context())
	if err != nil {
		return err
	}
	return sendAll(stream.Context(), ch, stream.Send)
}

func (s *driverServer) TaskStats(req *nomadpb.TaskStatsRequest, stream grpc.ServerStreamingServer[nomadpb.TaskStatsResponse]) error {
	ch, err := s.driver.TaskStats(stream.Context(), req.TaskId, req.CollectionInterval.AsDuration())
	if err != nil {
		return err
	}
	return sendAll(stream.Context(), ch, func(stats *nomadpb.TaskStats) error {
		return stream.Send(&nomadpb.TaskStatsResponse{Stats: stats})
	})
}

// sendAll sends each value from ch until ch is closed or ctx ends.
func sendAll[T any](ctx context.Context, ch <-chan T, send func(T) error) error {
	for {
		select {
		case v, ok := <-ch:
			if !ok {
				return nil
			}
			if err := send(v); err != nil {
				return err
			}
		case <-ctx.Done():
			return nil
		}
	}
}

func (s *driverServer) StartTask(_ context.Context, req *nomadpb.StartTaskRequest) (*nomadpb.StartTaskResponse, error) {
	handle, err := s.driver.StartTask(req.Task)
	if err != nil {
		return nil, startStatus(err)
	}
	return &nomadpb.StartTaskResponse{Handle: handle}, nil
}

// startStatus converts a StartError to a gRPC status whose detail tells the agent whether
// to retry.
func startStatus(err error) error {
	var start *StartError
	if !errors.As(err, &start) {
		return err
	}
	st, detailErr := status.New(codes.FailedPrecondition, err.Error()).WithDetails(&nomadpb.RecoverableError{Recoverable: start.Recoverable})
	if detailErr != nil {
		return errors.Join(err, detailErr)
	}
	return st.Err()
}

func (s *driverServer) RecoverTask(_ context.Context, req *nomadpb.RecoverTaskRequest) (*nomadpb.RecoverTaskResponse, error) {
	return &nomadpb.RecoverTaskResponse{}, s.driver.RecoverTask(req.Handle)
}

func (s *driverServer) WaitTask(ctx context.Context, req *nomadpb.WaitTaskRequest) (*nomadpb.WaitTaskResponse, error) {
	ch, err := s.driver.WaitTask(ctx, req.TaskId)
	if err != nil {
		return nil, err
	}
	select {
	case r, ok := <-ch:
		if !ok {
			return nil, fmt.Errorf("wait for task %q: the driver doesn't say how it ended", req.TaskId)
		}
		out := &nomadpb.WaitTaskResponse{Result: r.message()}
		if r.Err != nil {
			out.Err = r.Err.Error()
		}
		return out, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// message converts r to its protobuf form. It never returns nil, since the agent doesn't
// check.
func (r *ExitResult) message() *nomadpb.ExitResult {
	if r == nil {
		return &nomadpb.ExitResult{}
	}
	return &nomadpb.ExitResult{ExitCode: int32(r.ExitCode), Signal: int32(r.Signal), OomKilled: r.OOMKilled}
}

func (s *driverServer) StopTask(_ context.Context, req *nomadpb.StopTaskRequest) (*nomadpb.StopTaskResponse, error) {
	return &nomadpb.StopTaskResponse{}, s.driver.StopTask(req.TaskId, req.Timeout.AsDuration(), req.Signal)
}

func (s *driverServer) DestroyTask(_ context.Context, req *nomadpb.DestroyTaskRequest) (*nomadpb.DestroyTaskResponse, error) {
	return &nomadpb.DestroyTaskResponse{}, s.driver.DestroyTask(req.TaskId, req.Force)
}

func (s *driverServer) InspectTask(_ context.Context, req *nomadpb.InspectTaskRequest) (*nomadpb.InspectTaskResponse, error) {
	st, err := s.driver.InspectTask(req.TaskId)
	if err != nil {
		return nil, err
	}
	return &nomadpb.InspectTaskResponse{
		// The agent refuses missing timestamps, but accepts Go's zero time.
		Task: &nomadpb.TaskStatus{Id: st.ID, Name: st.Name, State: st.State, Result: st.Exit.message(),
			StartedAt: timestamppb.New(st.StartedAt), CompletedAt: timestamppb.New(st.CompletedAt)},
		Driver: &nomadpb.TaskDriverStatus{Attributes: st.Attributes},
	}, nil
}

func (s *driverServer) SignalTask(_ context.Context, req *nomadpb.SignalTaskRequest) (*nomadpb.SignalTaskResponse, error) {
	return &nomadpb.SignalTaskResponse{}, s.driver.SignalTask(req.TaskId, req.Signal)
}

func (s *driverServer) ExecTask(_ context.Context, req *nomadpb.ExecTaskRequest) (*nomadpb.ExecTaskResponse, error) {
	return s.driver.ExecTask(req.TaskId, req.Command, req.Timeout.AsDuration())
}

func (s *driverServer) ExecTaskStreaming(stream grpc.BidiStreamingServer[nomadpb.ExecTaskStreamingRequest, nomadpb.ExecTaskStreamingResponse]) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	if first.Setup == nil {
		return errors.New("exec: the first message must say what to run")
	}
	return s.driver.ExecTaskStreaming(stream.Context(), first.Setup.TaskId, first.Setup.Command, first.Setup.Tty, stream)
}
