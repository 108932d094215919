package server

import (
	"context"
	"errors"

	"github.com/joulecloud/joule/internal/startcode"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// testCustomer pays for new hosts' test tasks, if the operator has created it.
const testCustomer = nomad.TestCustomer

// withGPU is the detail of a paid test task that had a GPU.
const withGPU = "on a GPU"

const testBudget = 100_000_000 // nUSD, as in the job

// StartTestTask implements JoinServiceHandler.
func (s *Server) StartTestTask(ctx context.Context, r *joulev1.HostRequest) (*joulev1.TestTask, error) {
	host, err := s.hostInService(ctx, "StartTestTask", r)
	if err != nil {
		return nil, err
	}
	task, namespace, err := s.testTask(ctx, host.Name)
	if err != nil {
		return nil, err
	}
	// A host that has passed without a GPU is tested again once it sells one.
	untestedGPU := task.State == "paid" && task.Detail != withGPU && s.overview.HasFreeGPU(ctx, host.Name)
	if task.State != "none" && task.State != "failed" && !untestedGPU {
		return task, nil
	}
	return testTaskOr(&joulev1.TestTask{State: "pending"}, s.cfg.NewHosts.StartTestTask(ctx, namespace, host.Name))
}

// GetTestTask implements JoinServiceHandler.
func (s *Server) GetTestTask(ctx context.Context, r *joulev1.HostRequest) (*joulev1.TestTask, error) {
	host, err := s.hostInService(ctx, "GetTestTask", r)
	if err != nil {
		return nil, err
	}
	task, _, err := s.testTask(ctx, host.Name)
	return task, err
}

// testTask joins Nomad's state of a host's test with its last lease. Nomad forgets the job after
// some hours; the lease alone counts then.
func (s *Server) testTask(ctx context.Context, host string) (_ *joulev1.TestTask, namespace string, err error) {
	var lease ledger.Lease
	var funded bool
	if err := s.node.Read(ctx, func(l *ledger.Ledger) error {
		if c, ok := l.Customer(testCustomer); ok {
			account, _ := l.AccountByName("customer/"+c.Name, c.PayIn)
			namespace, funded = c.Namespace, account.Balance >= testBudget
			if ids := l.LeasesOfJob(c.ID, nomad.TestJob(host), 0, leasesPerRead); len(ids) > 0 {
				lease, _ = l.Lease(ids[len(ids)-1])
			}
		}
		return nil
	}); err != nil {
		return nil, "", err
	}
	if !funded && lease.ID == 0 {
		return &joulev1.TestTask{State: "unavailable", Detail: "the operator has set no money aside for it"}, "", nil
	}
	task := &joulev1.TestTask{}
	task.State, task.Detail, err = s.cfg.NewHosts.TestTaskState(ctx, namespace, host)
	task.Detail = startcode.Text(task.Detail)
	switch {
	case lease.Reason == ledger.CloseFinished && (task.State == "complete" || task.State == "none"):
		task = &joulev1.TestTask{State: "paid", WallMs: lease.Billed.WallMs, ChargedNusd: int64(lease.ChargedNUSD)}
		if lease.Resources.GPUs > 0 {
			task.Detail = withGPU
		}
	case task.State == "complete" && lease.ID != 0 && lease.Reason == ledger.CloseNone:
		task.State = "pending" // its last usage record is on its way
	case task.State == "complete":
		task.State = "failed"
	}
	task, err = testTaskOr(task, err)
	return task, namespace, err
}

func testTaskOr(task *joulev1.TestTask, nomadErr error) (*joulev1.TestTask, error) {
	switch {
	case errors.Is(nomadErr, nomad.ErrForbidden):
		return &joulev1.TestTask{State: "unavailable", Detail: "the operator hasn't allowed the servers to start it"}, nil
	case nomadErr != nil:
		return nil, fromNomad(nomadErr)
	}
	return task, nil
}
