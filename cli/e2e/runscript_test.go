package e2e

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/nomad/api"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// batchUser calls `joule run` with a customer's Nomad token, and an image that has only testdata/steps.
type batchUser struct {
	*fixture
	image, token string
}

func newBatchUser(t *testing.T, f *fixture) *batchUser {
	t.Helper()
	token, err := f.cluster.NewNomadToken(t.Context(), "batch", `namespace "acme" { policy = "write" }`)
	succeed(t, err)
	return &batchUser{f, f.pushFiles(t, "steps:1", map[string]string{"escape": testProgram(t, "steps")}), token}
}

func succeed(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// batchRun is one process of `joule run`.
type batchRun struct {
	*exec.Cmd
	t         *testing.T
	user      *batchUser
	name      string
	out, said saying
}

func (u *batchUser) command(t *testing.T, args ...string) *batchRun {
	ctx, cancel := context.WithTimeout(t.Context(), 2*nomadWait)
	t.Cleanup(cancel)
	r := &batchRun{t: t, user: u, name: fmt.Sprint("script-", u.jobs.Add(1))}
	r.Cmd = exec.CommandContext(ctx, u.programs.Joule, append([]string{"run", "--memory", "32", "--log-buffer", "10", "--name", r.name, u.image}, args...)...)
	r.Env = append(u.cluster.Env(), "NOMAD_NAMESPACE=acme", "NOMAD_TOKEN="+u.token)
	r.Stdout, r.Stderr = &r.out, &r.said
	return r
}

// until starts the run, and waits until it has written text to either stream.
func (r *batchRun) until(text string) *batchRun {
	r.t.Helper()
	if r.Process == nil {
		succeed(r.t, r.Start())
	}
	eventually(r.t, nomadWait, text, func() error {
		if all := r.out.String() + r.said.String(); !strings.Contains(all, text) {
			return errors.New(all)
		}
		return nil
	})
	return r
}

// ends checks the exit code and the reason, and returns standard output.
func (r *batchRun) ends(exit int, reason string) string {
	r.t.Helper()
	if err := r.until("").Wait(); r.ProcessState.ExitCode() != exit || !strings.Contains(r.said.String(), reason) {
		r.t.Fatalf("got %v: %s\nwant exit code %d and %q", err, r.said.String(), exit, reason)
	}
	return r.out.String()
}

func (r *batchRun) prints(want string) {
	r.t.Helper()
	if got := r.ends(0, ""); got != want {
		r.t.Errorf("got %d bytes %.300q, want %d bytes %.300q", len(got), got, len(want), want)
	}
}

func (r *batchRun) alloc() string {
	r.t.Helper()
	allocs, _, err := r.user.cluster.NomadAPI.Jobs().Allocations(r.name, false, &api.QueryOptions{Namespace: "acme"})
	succeed(r.t, err)
	return allocs[0].ID
}

func (r *batchRun) deregister(purge bool) *batchRun {
	r.t.Helper()
	_, _, err := r.user.cluster.NomadAPI.Jobs().Deregister(r.name, purge, &api.WriteOptions{Namespace: "acme"})
	succeed(r.t, err)
	return r
}

func TestRunSaysWhatStoppedIt(t *testing.T) {
	u := newBatchUser(t, busyCluster.take(t))
	cases := map[string]func(*testing.T){
		"closed pipe": func(t *testing.T) {
			r := u.command(t, "tick")
			r.Stdout = nil
			pipe, err := r.StdoutPipe()
			succeed(t, err, pipe.Close())
			r.ends(141, "standard output was closed")
			u.closed(t, r.alloc())
		},
		"job stopped": func(t *testing.T) { u.command(t, "tick").until("tick").deregister(false).ends(125, "stopped its job") },
		"job purged":  func(t *testing.T) { u.command(t, "tick").until("tick").deregister(true).ends(125, "removed") },
		"waiting job stopped": func(t *testing.T) {
			u.command(t, "--gpus", "1").until("waits").deregister(false).ends(125, "stopped its job")
		},
		"lease closed": func(t *testing.T) {
			r := u.command(t, "tick").until("tick")
			_, err := u.cluster.API.CloseLease(t.Context(), &joulev1.CloseLeaseRequest{Key: r.name, LeaseId: u.running(t, r.alloc()).Id})
			succeed(t, err)
			// The host learns of it from the answer to a heartbeat or to a record, whichever comes first.
			r.ends(125, "was stopped")
			if said := r.said.String(); !strings.Contains(said, "by an operator") && !strings.Contains(said, "was stopped: the settlement cluster has closed the lease") {
				t.Errorf("got %q, want the closed lease as the reason", said)
			}
		},
		"budget used up": func(t *testing.T) {
			u.command(t, "--budget", fmt.Sprintf("%.5f", tenSecondsUSD()), "tick").ends(125, "was stopped")
		},
		"budget too small": func(t *testing.T) { u.command(t, "--budget", "0.0001").ends(6, "--budget is too small") },
		"funds that come late": func(t *testing.T) {
			poor := fmt.Sprint("poor-", u.jobs.Add(1))
			succeed(t, u.customer(t.Context(), poor, 1))
			r := u.command(t, "--namespace", poor, "say=paid")
			r.Env = u.cluster.Env()
			r.until("waits: customer")
			deposit := exec.CommandContext(t.Context(), u.programs.Joule, "deposit", poor, "1", "--ref", "late-"+poor)
			deposit.Env = r.Env
			succeed(t, deposit.Run())
			r.prints("paid\n")
		},
		"memory":       func(t *testing.T) { u.command(t, "eat=256").ends(137, "--memory") },
		"time limit":   func(t *testing.T) { u.command(t, "--time-limit", "1s", "tick").ends(124, "time limit of 1s") },
		"longest wait": func(t *testing.T) { u.command(t, "--gpus", "1", "--max-wait", "1s").ends(124, "--max-wait") },
	}
	for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGHUP} {
		cases[sig.String()] = func(t *testing.T) {
			if signal.Ignored(sig) && sig == syscall.SIGHUP {
				t.Skip("the tests run under nohup")
			}
			r := u.command(t, "tick").until("tick")
			succeed(t, r.Process.Signal(sig))
			if out := r.ends(128+int(sig), sig.String()); !strings.Contains(out, "terminated") {
				t.Errorf("got %q without the command's last words", out)
			}
		}
	}
	sideBySide(t, cases)
}

// tenSecondsUSD is a little more than the least that a task must hold, which covers every core.
func tenSecondsUSD() float64 { return (0.37 + 0.04*float64(runtime.NumCPU())) / 360 }

func TestRunCarriesEveryByte(t *testing.T) {
	u := newBatchUser(t, busyCluster.take(t))
	noise := make([]byte, 3<<20)
	_, _ = rand.Read(noise) // never fails
	sideBySide(t, map[string]func(*testing.T){
		"slow reader": func(t *testing.T) {
			r := u.command(t, "--log-buffer", "130", "mib=130")
			r.Stdout = nil
			pipe, err := r.StdoutPipe()
			succeed(t, err)
			u.closed(t, r.until("runs on").alloc())
			got := make([]byte, 1<<20)
			for i := range 130 {
				if _, err := io.ReadFull(pipe, got); err != nil || bytes.Count(got, []byte{byte(i)}) != len(got) {
					t.Fatalf("MiB %d is wrong: %v: %s", i, err, r.said.String())
				}
			}
			r.ends(0, "")
		},
		"text": func(t *testing.T) {
			const text = `a,B=1 ${NOMAD_TASK_NAME} $${x} $$${y:-"z"} %{if} %%{ \n$ ${node.unique.name} ${`
			u.command(t, "--env", "A="+text, "env=A", "-la", "say="+text, "say=$$ 5%%").prints(text + "\n" + text + "\n$$ 5%%\n")
		},
		"one name twice, with a label": func(t *testing.T) {
			label := fmt.Sprint("sweep", u.jobs.Add(1))
			for range 2 {
				u.command(t, "--label", label, "--name", "same", "say=hi").prints("hi\n")
			}
			if bill, err := u.cluster.API.GetBill(t.Context(), &joulev1.GetBillRequest{Customer: "acme", Job: label}); len(bill.GetLeases()) != 2 {
				t.Errorf("got %v, %v, want two leases", bill, err)
			}
		},
		"standard input": func(t *testing.T) {
			r := u.command(t, "--stdin", "cat")
			in, err := r.StdinPipe()
			succeed(t, err)
			_, err = io.WriteString(in, "question")
			r.until("question")
			_, noiseErr := in.Write(noise)
			succeed(t, err, noiseErr, in.Close())
			r.prints("question" + string(noise))
		},
		"unread input": func(t *testing.T) {
			r := u.command(t, "--stdin", "say=hi")
			r.Stdin = rand.Reader
			r.prints("hi\n")
		},
		"files, also of a failed command": func(t *testing.T) {
			in, out := t.TempDir(), t.TempDir()+"/new"
			succeed(t, os.WriteFile(in+"/a", noise, 0o600))
			u.command(t, "--in", in, "--out", out, "copy=/in/a:/out/b", "exit=3").ends(3, "")
			if got, err := os.ReadFile(out + "/b"); !bytes.Equal(got, noise) {
				t.Errorf("got %d other bytes, %v", len(got), err)
			}
		},
		"files after Ctrl-C": func(t *testing.T) {
			out := t.TempDir()
			r := u.command(t, "--out", out, "touch=/out/a", "tick").until("tick")
			succeed(t, r.Process.Signal(syscall.SIGINT))
			r.ends(130, "")
			succeed(t, os.Remove(out+"/a"))
		},
		"missing files after Ctrl-C": func(t *testing.T) {
			r := u.command(t, "--out", t.TempDir(), "link=../x:/out/l", "tick").until("tick")
			succeed(t, r.Process.Signal(syscall.SIGINT))
			r.ends(130, "were skipped")
		},
		"link that leads out": func(t *testing.T) { u.command(t, "--out", t.TempDir(), "link=../x:/out/l").ends(123, "were skipped") },
		"no such directory":   func(t *testing.T) { u.command(t, "--in", t.TempDir()+"/none").ends(2, "--in") },
		"no network":          func(t *testing.T) { u.command(t, "--network", "none", "interfaces").prints("1\n") },
		"host's network":      func(t *testing.T) { u.command(t, "--network", "host").ends(0, "") },
	})
}

// With --network bridge the command has an interface beside its loopback.
func TestRunInABridgeNetwork(t *testing.T) {
	u := newBatchUser(t, bridgeCluster.take(t))
	if u.network.missing != "" {
		t.Skip(u.network.missing)
	}
	without := u.cluster.Hosts[1] // CNI's plugins
	_, err := u.cluster.API.DrainHost(t.Context(), &joulev1.DrainHostRequest{Host: without.Name})
	succeed(t, err)
	defer func() {
		_, err := u.cluster.API.DrainHost(t.Context(), &joulev1.DrainHostRequest{Host: without.Name, Cancel: true})
		succeed(t, err)
	}()
	u.command(t, "--network", "bridge", "interfaces").prints("2\n")
	byDefault := u.command(t, "env=NOMAD_TASK_NAME")
	byDefault.prints("main\n")
	job, _, err := u.cluster.NomadAPI.Jobs().Info(byDefault.name, &api.QueryOptions{Namespace: "acme"})
	succeed(t, err)
	if networks := job.TaskGroups[0].Networks; len(networks) != 1 || networks[0].Mode != "bridge" {
		t.Errorf("without --network: got %v, want a bridge: %s", networks, byDefault.said.String())
	}
}

// A drain leaves a batch task alone until its deadline. One that is cut off then goes on from its
// checkpoint on the other host, and the bill says that it ran again.
func TestRunOnADrainedHost(t *testing.T) {
	u := newBatchUser(t, poolCluster.take(t))
	drain := func(r *joulev1.DrainHostRequest) {
		_, err := u.cluster.API.DrainHost(t.Context(), r)
		succeed(t, err)
	}
	first, second := u.cluster.Hosts[0].Name, u.cluster.Hosts[1].Name
	defer drain(&joulev1.DrainHostRequest{Host: first, Cancel: true})
	defer drain(&joulev1.DrainHostRequest{Host: second, Cancel: true})
	drain(&joulev1.DrainHostRequest{Host: second})
	dir := t.TempDir()
	long := u.command(t, "--checkpoint", dir, "--checkpoint-every", "1s", "end-if=/checkpoint/half", "touch=/checkpoint/half", "tick").until("")
	fed := u.command(t, "--stdin", "tick").until("")
	short := u.command(t, "--stdin", "say=began", "cat")
	in, err := short.StdinPipe()
	succeed(t, err)
	short.until("began")
	fed.until("tick")
	eventually(t, nomadWait, "checkpoint", func() error {
		_, err := os.Stat(dir + "/half")
		return err
	})
	drain(&joulev1.DrainHostRequest{Host: second, Cancel: true})
	drain(&joulev1.DrainHostRequest{Host: first})
	succeed(t, in.Close())
	short.prints("began\n")

	drain(&joulev1.DrainHostRequest{Host: first, DeadlineMs: 1})
	long.ends(0, "restarting on "+second)
	fed.ends(125, "can't be read twice")
	if exists(dir + "/half") {
		t.Error("the checkpoint keeps a file that the command removed")
	}
	bill := exec.CommandContext(t.Context(), u.programs.Joule, "bill", "acme", "--job", long.name)
	bill.Env = u.cluster.Env()
	if out, err := bill.CombinedOutput(); err != nil || strings.Count(string(out), " repeats L") != 1 {
		t.Errorf("got %v:\n%s\nwant one lease that ran again", err, out)
	}
}
