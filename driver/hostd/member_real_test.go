package hostd

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/cgroup"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/session/sessiontest"
	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func newRealPoolRig(t *testing.T, epoch uint32) *realRig {
	r := newRealRig(t)
	r.srv.Set(func(h *sessiontest.Hooks) { h.MemberHeartbeatMs = 50 })
	r.opens(epoch)
	r.kill()
	r.launch() // to a server with a say in pools
	return r
}

func (r *realRig) pooled(n int, script string, p hostapi.Pool) (*hostapi.StartRequest, *cgroup.Group) {
	r.t.Helper()
	req := r.task(n, script)
	p.Active, req.Pool = 1, &p
	group, err := r.host.Group(hostapi.ContainerID(req.ID))
	if err != nil {
		r.t.Fatal(err)
	}
	return req, group
}

func (r *realRig) frozen(g *cgroup.Group) func() bool {
	return func() bool { f, err := g.Frozen(); return err == nil && f }
}

// T1: hostd hangs, or is killed, and nobody says so to its fenced task: the shim stops it
// at the end of its term. The next word of hostd counts that, and has it run again once a
// majority lets it.
func TestT1_RealFenceWithoutHostd(t *testing.T) {
	for name, away := range map[string]func(*realRig) (back func()){
		"hangs": func(r *realRig) func() {
			pid := r.child.Process.Pid
			if err := unix.Kill(pid, unix.SIGSTOP); err != nil {
				r.t.Fatal(err)
			}
			return func() { _ = unix.Kill(pid, unix.SIGCONT) }
		},
		"is killed": func(r *realRig) func() { r.kill(); return r.launch },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRealPoolRig(t, 3)
			req, group := r.pooled(1, "while :; do sleep 0.001; done", hostapi.Pool{Fence: hostapi.FenceStrict})
			if _, err := r.client.Start(t.Context(), req); err != nil {
				t.Fatal(err)
			}
			r.records(req, 2)
			back := away(r)
			term, err := shim.OpenTerm(filepath.Join(r.cfg.DataDir, tasksDir, hostapi.ContainerID(req.ID)))
			if err != nil {
				t.Fatal(err)
			}
			r.await("the end of the slot lease", func() bool { return machine.Boot() >= term.Until() })
			watch := testkit.StartStopwatch(t)
			r.await("the shim to freeze the task", func() bool { return r.frozen(group)() && term.StoppedAt() != 0 })
			if late := watch.Elapsed(); late > 1500*time.Millisecond {
				t.Errorf("it was frozen %v after the end of its slot lease", late)
			}
			stopped := term.StoppedAt()
			time.Sleep(700 * time.Millisecond) // which is billed as standby
			back()
			r.await("the task to run again", func() bool { return !r.frozen(group)() })
			thawed := machine.Mono()
			r.isAt(req, 3, false)
			time.Sleep(100 * time.Millisecond)
			if err := group.Kill(); err != nil {
				t.Fatal(err)
			}
			last := r.bill(req).Last()
			wall, _ := r.stamped(req)
			stood := time.Duration(last.Standby.WallMs) * time.Millisecond
			most := time.Duration(thawed-stopped) + 100*time.Millisecond // hostd may stamp the thaw after the test has seen it
			if stood < 700*time.Millisecond || stood > most {
				t.Errorf("billed %v as standing by, want from 700ms to %v", stood, most)
			}
			if all := time.Duration(last.Active.WallMs)*time.Millisecond + stood; (all - wall).Abs() > time.Millisecond {
				t.Errorf("billed %v in all, the task was there for %v", all, wall)
			}
		})
	}
}

// hostd is killed at whatever moment of a member's turns: the next one finds where it was,
// what was given up stays so, and the bill has every millisecond once.
func TestRealMemberAcrossKill9(t *testing.T) {
	r := newRealPoolRig(t, 0)
	req, group := r.pooled(1, "touch /local/ready; while :; do sleep 0.001; done", hostapi.Pool{ReadyFile: "/local/ready"})
	if _, err := r.client.Start(t.Context(), req); err != nil {
		t.Fatal(err)
	}
	r.await("the standby to stand still", r.frozen(group))
	epoch := uint32(0)
	for i := range 12 {
		frozen := r.frozen(group)()
		place := sessiontest.Place{Epoch: epoch, GiveUp: true}
		if frozen {
			epoch += 2
			place = sessiontest.Place{Epoch: epoch}
		}
		r.srv.Put(r.lease(req), place)
		time.Sleep(time.Duration(i) * 3 * time.Millisecond)
		r.kill()
		r.launch()
		r.await("the turn", func() bool { return r.frozen(group)() != frozen })
		want := func(m *joulev1.Member) bool { return m.GetEpoch() == epoch }
		if !frozen {
			want = func(m *joulev1.Member) bool { return m.GetEpoch() == 0 && m.GetGivenUp() == epoch }
		}
		r.hears(req, "where it is", want)
	}
	if err := group.Kill(); err != nil {
		t.Fatal(err)
	}
	l := r.bill(req)
	sum := l.Last().Standby.WallMs
	for e, totals := range l.Epochs() {
		if e%2 != 0 || e > epoch {
			t.Errorf("billed under epoch %d, which it never had", e)
		}
		sum += totals.WallMs
	}
	wall, _ := r.stamped(req)
	if off := int64(sum) - wall.Milliseconds(); off < -10 || off > 10 { // half a ms for each epoch
		t.Errorf("billed %d ms in all, the task was there for %v", sum, wall)
	}
}

// A hostd that was killed right after its member had given its slot up knows that.
func TestRealTermOutlivesHostd(t *testing.T) {
	r := newRealPoolRig(t, 3)
	req, _ := r.pooled(1, "sleep 600", hostapi.Pool{Fence: hostapi.FenceStrict})
	if _, err := r.client.Start(t.Context(), req); err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(r.cfg.DataDir, tasksDir, hostapi.ContainerID(req.ID))
	if info, err := os.Stat(filepath.Join(dir, shim.TermFile)); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("got %v, %v", info, err)
	}
	term, err := shim.OpenTerm(dir)
	if err != nil {
		t.Fatal(err)
	}
	// An orderly end asks for long enough that the next hostd isn't late.
	signalled := machine.Boot()
	watch := testkit.StartStopwatch(t)
	if err := r.child.Process.Signal(unix.SIGTERM); err != nil {
		t.Fatal(err)
	}
	_ = r.child.Wait()
	r.child = nil
	if left := time.Duration(term.Until()-signalled) - watch.Elapsed(); left < 8*time.Second {
		t.Errorf("hostd has ended in order, and its task may run for %v more, want nearly 10s", left)
	}
	r.launch()
	r.isAt(req, 3, false)
}

// A task reads under which epoch it has a slot: before it runs under it, and 0 before
// another may have it.
func TestRealTaskReadsItsSlot(t *testing.T) {
	for name, killed := range map[string]bool{"hostd lives": false, "hostd is killed": true} {
		t.Run(name, func(t *testing.T) {
			r := newRealPoolRig(t, 0)
			req, group := r.pooled(1, "cat /run/joule/slot > /local/seen; touch /local/ready; while :; do cat /run/joule/slot >> /local/seen; sleep 0.001; done", hostapi.Pool{ReadyFile: "/local/ready"})
			if _, err := r.client.Start(t.Context(), req); err != nil {
				t.Fatal(err)
			}
			r.await("the standby to stand still", r.frozen(group))
			seen := func() []string {
				b, err := os.ReadFile(filepath.Join(req.LocalDir, "seen"))
				if err != nil {
					t.Fatal(err)
				}
				return slices.Compact(strings.Fields(string(b)))
			}
			for _, p := range []sessiontest.Place{{Epoch: 2}, {Epoch: 2, GiveUp: true}, {Epoch: 17}} {
				r.srv.Put(r.lease(req), p)
				if killed {
					r.kill()
					r.launch()
				}
				r.await("the turn", func() bool { return r.frozen(group)() == p.GiveUp })
				r.await("the task to read its epoch", func() bool { return slices.Contains(seen(), fmt.Sprint(p.Epoch)) })
			}
			if got := seen(); !slices.Equal(got, []string{"0", "2", "17"}) && !slices.Equal(got, []string{"0", "2", "0", "17"}) {
				t.Errorf("got %q, want 0, 2, perhaps 0, and 17", got)
			}
		})
	}
}

// So does one of an image, whose users have ids of their own, and none can change it.
func TestRealImageReadsItsSlot(t *testing.T) {
	for _, ids := range []string{"auto", "off"} {
		r := newImageRig(t, fmt.Sprintf("isolation {\n  user_namespace = %q\n}\n", ids))
		ref := r.push("app:1", v1.Config{Entrypoint: []string{"/bin/escape"}, User: "1000"}, nil)
		for n, tt := range map[int]struct{ do, want string }{1: {"look", "/run/joule/slot: 1 "}, 2: {"write", "read-only file system"}} {
			req := r.imageTask(n, ref, tt.do, "/run/joule/slot", "7")
			req.Pool = &hostapi.Pool{Active: 1}
			if _, out := r.run(req); !strings.Contains(out, tt.want) {
				t.Errorf("user_namespace %s: %s: got %s, want %q", ids, tt.do, out, tt.want)
			}
		}
	}
}

// T1: a fenced task's term ends between its permit and its first instruction. It stands
// still there, and begins once a majority is heard again.
func TestT1_RealTermEndsBeforeTheFirstInstruction(t *testing.T) {
	r := newRealPoolRig(t, 3)
	gate := r.gateHeartbeats()
	gate.acknowledge(false)
	req, group := r.pooled(1, "while :; do sleep 0.001; done", hostapi.Pool{Fence: hostapi.FenceStrict})
	began := make(chan error, 1)
	go func() { _, err := r.client.Start(t.Context(), req); began <- err }()
	there := func(name string) func() bool {
		return func() bool {
			_, err := os.Stat(filepath.Join(r.cfg.DataDir, tasksDir, hostapi.ContainerID(req.ID), name))
			return err == nil
		}
	}
	r.await("its shim", there(shim.ProcessFile))
	time.Sleep(300 * time.Millisecond) // the container is made, too
	pid := taskFileOf[shim.Process](r, req, shim.ProcessFile).Pid
	if err := unix.Kill(pid, unix.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Kill(pid, unix.SIGCONT) }() // it may have ended
	gate.acknowledge(true)
	r.await("its permit", there(shim.PermitFile))
	gate.letSlotLeaseEnd()
	if err := unix.Kill(pid, unix.SIGCONT); err != nil {
		t.Fatal(err)
	}
	r.await("the shim to freeze it", r.frozen(group))
	if there(shim.StartedFile)() {
		t.Error("its command ran")
	}
	gate.acknowledge(true)
	if err := <-began; err != nil {
		t.Fatal(err)
	}
	r.isAt(req, 3, false)
	if err := group.Kill(); err != nil {
		t.Fatal(err)
	}
	r.bill(req)
}
