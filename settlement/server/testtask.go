package server

import (
	"context"
	"errors"
	"fmt"
	"strings"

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

// passedTestMs is a little less than the time for which the test task computes, once its checks have passed.
const passedTestMs = 2900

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
	var record ledger.HostRecord
	if err := s.node.Read(ctx, func(l *ledger.Ledger) error {
		h, _ := l.Host(host)
		record, _ = l.HostRecord(h.ID)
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
	task.Detail = explainMemoryCap(startcode.Text(task.Detail), &record)
	task, err = testTaskOr(withLease(task, &lease), err)
	return task, namespace, err
}

// withLease corrects Nomad's state of a test task by its last lease. A lease closes as finished with any exit code.
func withLease(task *joulev1.TestTask, lease *ledger.Lease) *joulev1.TestTask {
	switch {
	case lease.Reason == ledger.CloseFinished && task.State == "none" && lease.Billed.WallMs < passedTestMs:
		task.State, task.Detail = "failed", "it ended early"
	case lease.Reason == ledger.CloseFinished && (task.State == "complete" || task.State == "none"):
		task = &joulev1.TestTask{State: "paid", WallMs: lease.Billed.WallMs, ChargedNusd: int64(lease.ChargedNUSD)}
		if lease.Resources.GPUs > 0 {
			task.Detail = withGPU
		}
	case task.State == "complete" && lease.ID != 0 && lease.Reason == ledger.CloseNone:
		task.State, task.Detail = "pending", "it has run, but its last usage record hasn't arrived: see journalctl -u joule-hostd"
	case task.State == "complete":
		task.State, task.Detail = "failed", "it has run, but its lease didn't close as finished: see journalctl -u joule-hostd"
	}
	return task
}

// explainMemoryCap explains a lack of memory: Nomad sees only what the host's challenges have proved (rule H1).
func explainMemoryCap(detail string, record *ledger.HostRecord) string {
	if record.MemoryMiB == 0 || !strings.Contains(detail, "free memory") {
		return detail
	}
	_, most := record.Cap()
	return fmt.Sprintf("%s. The servers count at most %d MiB of its memory, because its challenges have proved %d MiB. "+
		"A slow or busy machine can miss a challenge, which is repeated within an hour", detail, most, record.MemoryMiB)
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
