package sessiontest

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"connectrpc.com/connect"

	"github.com/joulecloud/joule/driver/machine"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/wire"
)

// Refuse is the error that a settlement server answers with.
func Refuse(code connect.Code, reason joulev1.ErrorReason, message string) error {
	e := connect.NewError(code, errors.New(message))
	if d, err := connect.NewErrorDetail(&joulev1.Error{Reason: reason, Message: message}); err == nil {
		e.AddDetail(d)
	}
	return e
}

func unauthenticated(message string) error {
	return Refuse(connect.CodeUnauthenticated, joulev1.ErrorReason_ERROR_REASON_UNAUTHENTICATED, message)
}

func (s *Server) checkAuth(a *joulev1.HostAuth, method, body string) error {
	key, ok := s.keys[a.GetHost()]
	if !ok {
		return unauthenticated(fmt.Sprintf("unknown host %q", a.GetHost()))
	}
	if age := time.Since(time.UnixMilli(a.GetUnixMs())).Abs(); age > 5*time.Minute {
		return unauthenticated("stale request")
	}
	if !ed25519.Verify(key, wire.HostRequestSigningBytes(method, a.GetHost(), a.GetUnixMs(), body), a.GetSignature()) {
		return unauthenticated("bad signature")
	}
	return nil
}

// OpenLease implements joulev1connect.HostServiceHandler.
func (s *Server) OpenLease(_ context.Context, req *joulev1.OpenLeaseRequest) (*joulev1.OpenLeaseResponse, error) {
	s.mu.Lock()
	hook := s.hooks.Open
	s.mu.Unlock()
	if hook != nil {
		if err := hook(req); err != nil {
			return nil, err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.note()
	body := wire.OpenLeaseBody(req.GetAllocId(), req.GetTask(), req.GetInvocation())
	if err := s.checkAuth(req.GetAuth(), "OpenLease", body); err != nil {
		return nil, err
	}
	key := req.GetAllocId() + "/" + req.GetTask() + "/" + req.GetInvocation()
	id := s.byKey[key]
	if id == 0 {
		for id = 1; s.leases[id] != nil; id++ {
		}
		s.byKey[key] = id
		s.leases[id] = &Lease{ID: id, Host: req.GetAuth().GetHost(), Key: key, Statuses: map[joulev1.RecordStatus]int{}}
		if s.hooks.Slot != nil {
			s.places[id] = Place{Epoch: s.hooks.Slot(req)}
		}
	}
	epoch := uint32(1)
	if p, ok := s.places[id]; ok {
		epoch = p.Epoch
	}
	return &joulev1.OpenLeaseResponse{
		LeaseId: uint64(id), Epoch: epoch, HostId: 1, Hold: 1_000_000, Notes: s.hooks.Notes, Rollout: s.hooks.Rollout,
		Prices:    cmp.Or(s.hooks.Prices, &joulev1.Prices{BaseNusdPerHour: 36_000_000}),
		Resources: &joulev1.Resources{MilliCores: 2000, MemoryMib: 64, Gpus: s.hooks.GPUs},
	}, nil
}

// CloseLease implements joulev1connect.HostServiceHandler.
func (s *Server) CloseLease(_ context.Context, req *joulev1.HostCloseLeaseRequest) (*joulev1.HostCloseLeaseResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.note()
	id, body := wire.LeaseID(req.GetLeaseId()), wire.CloseLeaseBody(req.GetLeaseId())
	if id == 0 && !s.hooks.CloseByID {
		id = s.byKey[req.GetAllocId()+"/"+req.GetTask()+"/"+req.GetInvocation()]
		body = wire.OpenLeaseBody(req.GetAllocId(), req.GetTask(), req.GetInvocation())
	}
	if err := s.checkAuth(req.GetAuth(), "CloseLease", body); err != nil {
		return nil, err
	}
	if s.hooks.Close != nil {
		if err := s.hooks.Close(id); err != nil {
			return nil, err
		}
	}
	if s.leases[id] == nil {
		return nil, Refuse(connect.CodeNotFound, joulev1.ErrorReason_ERROR_REASON_NOT_FOUND, fmt.Sprintf("lease %d not found", id))
	}
	s.closed = append(s.closed, id)
	return &joulev1.HostCloseLeaseResponse{}, nil
}

// Session implements joulev1connect.HostServiceHandler.
func (s *Server) Session(ctx context.Context, bidi *connect.BidiStream[joulev1.SessionUp, joulev1.SessionDown]) error {
	ctx, cut := context.WithCancel(ctx)
	defer cut()
	st := &stream{bidi: bidi, cut: cut}
	defer func() {
		st.mu.Lock()
		defer st.mu.Unlock()
		st.over = true
	}()
	host, err := s.greet(st)
	if err != nil {
		return err
	}
	defer func() {
		s.mu.Lock()
		delete(s.streams, st)
		s.note()
		s.mu.Unlock()
	}()
	ended := make(chan error, 1)
	go func() {
		for {
			m, err := bidi.Receive()
			if err == nil {
				err = s.take(ctx, st, host, m)
			}
			if err != nil {
				ended <- err
				return
			}
		}
	}()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
		return connect.NewError(connect.CodeUnavailable, errors.New("cut by the test"))
	}
}

func (s *Server) greet(st *stream) (host string, err error) {
	m, err := st.bidi.Receive()
	if err != nil {
		return "", err
	}
	hello := m.GetHello()
	s.mu.Lock()
	key, known := s.keys[hello.GetHost()]
	hook := s.hooks.Hello
	welcome := &joulev1.Welcome{Server: "test", ServerId: s.addr, HostId: 1,
		HeartbeatMs: s.hooks.HeartbeatMs, MemberHeartbeatMs: s.hooks.MemberHeartbeatMs, CheckpointMs: s.hooks.CheckpointMs,
		KeepsProvisional: s.hooks.ProvisionalMs > 0}
	s.mu.Unlock()
	if hook != nil {
		if err := hook(hello); err != nil {
			return "", err
		}
	}
	if !known {
		return "", unauthenticated(fmt.Sprintf("unknown host %q", hello.GetHost()))
	}
	nonce := make([]byte, 32)
	rand.Read(nonce)
	if err := st.send(&joulev1.SessionDown{Message: &joulev1.SessionDown_Challenge{Challenge: &joulev1.Challenge{Nonce: nonce}}}); err != nil {
		return "", err
	}
	if m, err = st.bidi.Receive(); err != nil {
		return "", err
	}
	signed := wire.SessionSigningBytes(nonce, hello.GetHost(), hello.GetIncarnation())
	if !ed25519.Verify(key, signed, m.GetProof().GetSignature()) || len(hello.GetIncarnation()) != 16 || len(hello.GetBootId()) != 16 {
		return "", unauthenticated("bad proof")
	}
	// Welcome and registration are one step: a test that sees its host connected may send at once.
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := st.send(&joulev1.SessionDown{Message: &joulev1.SessionDown_Welcome{Welcome: welcome}}); err != nil {
		return "", err
	}
	s.streams[st] = true
	s.sessions++
	s.note()
	return hello.GetHost(), nil
}

func (s *Server) take(ctx context.Context, st *stream, host string, m *joulev1.SessionUp) error {
	switch m := m.GetMessage().(type) {
	case *joulev1.SessionUp_Heartbeat:
		s.mu.Lock()
		for _, id := range m.Heartbeat.GetLeaseIds() {
			l := s.leases[wire.LeaseID(id)]
			if l == nil {
				s.violation("heartbeat for unknown lease %d", id)
				continue
			}
			l.Beats++
		}
		s.recordMembers(m.Heartbeat)
		var ack *joulev1.HeartbeatAck
		if s.hooks.Beat == nil || s.hooks.Beat(m.Heartbeat) {
			ack = s.heartbeatAck(m.Heartbeat)
		}
		s.note()
		s.mu.Unlock()
		if ack == nil {
			return nil
		}
		if err := st.send(&joulev1.SessionDown{Message: &joulev1.SessionDown_HeartbeatAck{HeartbeatAck: ack}}); err != nil {
			return err
		}
		return s.sendGateways(st, false)
	case *joulev1.SessionUp_UsageBatch:
		return s.takeBatch(ctx, st, host, m.UsageBatch)
	case *joulev1.SessionUp_ProvisionalBatch:
		s.keepProvisional(host, m.ProvisionalBatch)
		return nil
	}
	return fmt.Errorf("unexpected %T", m.GetMessage())
}

func (s *Server) keepProvisional(host string, ub *joulev1.UsageBatch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var b wire.UsageBatch
	err := wire.DecodeBatch(ub.GetBatch(), &b)
	if err != nil || !wire.VerifyBatch(s.keys[host], ub.GetBatch(), ub.GetSignature()) {
		s.violation("bad provisional batch: %v", err)
		return
	}
	for _, r := range b.Records {
		s.leases[r.Lease].Provisional = r
	}
	s.note()
}

func (s *Server) takeBatch(ctx context.Context, st *stream, host string, ub *joulev1.UsageBatch) error {
	var b wire.UsageBatch
	if err := wire.DecodeBatch(ub.GetBatch(), &b); err != nil {
		s.mu.Lock()
		s.violation("batch doesn't decode: %v", err)
		s.mu.Unlock()
		return err
	}
	s.mu.Lock()
	if !wire.VerifyBatch(s.keys[host], ub.GetBatch(), ub.GetSignature()) {
		s.violation("bad batch signature")
	}
	if len(b.Records) == 0 || len(b.Records) > 1024 || len(ub.GetBatch()) > 128<<10 {
		s.violation("batch of %d records, %d bytes", len(b.Records), len(ub.GetBatch()))
	}
	s.batches++
	action := Normal
	if s.hooks.Batch != nil {
		action = s.hooks.Batch(s.batches, &b)
	}
	s.mu.Unlock()
	if !machine.Sleep(ctx, action.Before) {
		return ctx.Err()
	}
	ack := &joulev1.BatchAck{Number: ub.GetNumber(), Error: action.Error}
	if action.Apply {
		s.mu.Lock()
		for i := range b.Records {
			status := joulev1.RecordStatus_RECORD_STATUS_UNSPECIFIED
			if !action.Half || 2*i < len(b.Records) {
				status = s.judge(host, &b.Records[i])
			}
			ack.Statuses, ack.WaitMs = append(ack.Statuses, status), append(ack.WaitMs, s.hooks.WaitMs)
			ack.ProvisionalMs = append(ack.ProvisionalMs, s.hooks.ProvisionalMs)
		}
		s.note()
		s.mu.Unlock()
	}
	for range action.Acks {
		if err := st.send(&joulev1.SessionDown{Message: &joulev1.SessionDown_BatchAck{BatchAck: ack}}); err != nil {
			return err
		}
	}
	if action.Cut {
		st.cut()
	}
	return nil
}

// judge applies a record as the ledger does. The caller holds mu.
func (s *Server) judge(host string, r *wire.Record) joulev1.RecordStatus {
	l := s.leases[r.Lease]
	if l == nil {
		return joulev1.RecordStatus_RECORD_STATUS_UNKNOWN_LEASE
	}
	status := l.judge(host, r)
	l.Statuses[status]++
	switch status {
	case joulev1.RecordStatus_RECORD_STATUS_ACCEPTED:
		l.Accepted = append(l.Accepted, *r)
	case joulev1.RecordStatus_RECORD_STATUS_EQUIVOCATION, joulev1.RecordStatus_RECORD_STATUS_DECREASING, joulev1.RecordStatus_RECORD_STATUS_INVALID:
		s.violation("lease %d: %v: %+v after %+v", r.Lease, status, *r, l.Last())
	}
	return status
}

func (l *Lease) judge(host string, r *wire.Record) joulev1.RecordStatus {
	last := l.Last()
	i, seen := slices.BinarySearchFunc(l.Accepted, r.Seq, func(a wire.Record, seq uint64) int { return cmp.Compare(a.Seq, seq) })
	if seen {
		if l.Accepted[i].Hash != r.Hash {
			return joulev1.RecordStatus_RECORD_STATUS_EQUIVOCATION
		}
		return joulev1.RecordStatus_RECORD_STATUS_REPEAT
	}
	switch {
	case l.Host != host:
		return joulev1.RecordStatus_RECORD_STATUS_WRONG_HOST
	case last.Final:
		return joulev1.RecordStatus_RECORD_STATUS_LEASE_CLOSED
	case r.Seq < last.Seq:
		return joulev1.RecordStatus_RECORD_STATUS_OLD
	case r.Seq == last.Seq+1 && r.Prev != last.Hash:
		return joulev1.RecordStatus_RECORD_STATUS_EQUIVOCATION
	case r.Epoch < last.Epoch, r.Epoch == 0 && r.Active != wire.Totals{}:
		return joulev1.RecordStatus_RECORD_STATUS_INVALID
	case r.Epoch > last.Epoch: // its active totals begin at zero
	case r.Active.WallMs < last.Active.WallMs, r.Known&wire.KnownCPU != 0 && r.Active.CPUMs < last.Active.CPUMs,
		r.Active.MemoryMiBMs < last.Active.MemoryMiBMs:
		return joulev1.RecordStatus_RECORD_STATUS_DECREASING
	}
	return joulev1.RecordStatus_RECORD_STATUS_ACCEPTED
}
