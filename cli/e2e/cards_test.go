package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/driver/gpu/nvmlstub"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

var (
	cardLosses  = flag.Int("card-losses", 2, "how many holders lose their cards in TestDemoCards")
	probeFaults = flag.Int("probe-faults", 4, "how often it makes a probe crash or hang")
	cardLimit   = flag.Duration("card-limit", 0, "the longest time from a card's loss to a standby's answer; 0: any")
)

// cardHost is a host whose cards are stubs.
type cardHost struct {
	*devcluster.Host
	stub  *nvmlstub.Stub
	probe string // a link of its own, by which its process is found
	lines []string
}

func (h *cardHost) add(line string) {
	h.lines = append(h.lines, line)
	h.stub.Set(h.lines...)
}

func (h *cardHost) remove(line string) {
	h.lines = slices.DeleteFunc(h.lines, func(l string) bool { return l == line })
	h.stub.Set(h.lines...)
}

// running returns the host's task that runs and isn't frozen, or nil.
func (h *cardHost) running(t *testing.T) *hostapi.TaskStatus {
	for _, task := range testkit.Must(h.Hostd().Tasks(t.Context())) {
		if task.Exit == nil && task.Pid != 0 && !task.Standby {
			return &task
		}
	}
	return nil
}

// cardCluster starts two hosts of different suppliers, each with so many cards, and a gateway.
func cardCluster(t *testing.T, cards int) (*customer, []*cardHost) {
	p := programsOrSkip(t)
	f := ownFixture(t)
	p.PluginDir = gpuPluginDir(t, f.dir, p.PluginDir)
	cfg := devcluster.Config{Dir: f.dir, LogDir: filepath.Join(f.dir, "logs"), Out: os.Stderr, Programs: p, Tokens: true,
		GatewayDomain: "localhost", Registries: []string{f.registry.Listener.Addr().String()}}
	var hosts []*cardHost
	for _, name := range []string{"gpu-1", "gpu-2"} {
		h := &cardHost{stub: nvmlstub.BuildWithHealth(t), probe: filepath.Join(f.dir, name+"-probe"), lines: []string{"driver 550.54.15", "cuda 12040"}}
		var uuids []string
		for i := range cards {
			uuids = append(uuids, fmt.Sprintf("GPU-%s-%d", name, i))
			h.add("gpu " + uuids[i] + " NVIDIA H100")
		}
		cdi := filepath.Join(f.dir, name+"-cdi")
		writeGPUSpecs(t, cdi, h.stub, uuids)
		succeed(t, os.Symlink(filepath.Join(filepath.Dir(p.Joule), "joule-gpu-probe"), h.probe))
		cfg.Hosts = append(cfg.Hosts, devcluster.HostSpec{Name: name, Supplier: "owner-of-" + name, Class: "crowd", Offer: &joulev1.Prices{GpuNusdPerHour: 360_000_000},
			AgentExtra: fmt.Sprintf("plugin %q {\n  config {\n    hostd_config = %q\n  }\n}\n", gpuDevicePlugin, filepath.Join(f.dir, name, "hostd.hcl")),
			HostdExtra: fmt.Sprintf("gpu {\nprobe = %q\nlibrary = %q\ncdi_dirs = [%q]\n}\n", h.probe, h.stub.Path, cdi)})
		hosts = append(hosts, h)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 90*time.Second)
	defer cancel()
	var err error
	f.cluster, err = devcluster.Start(ctx, cfg)
	succeed(t, err)
	succeed(t, f.cluster.Seed(ctx))
	c := newCustomer(t, f)
	for i, h := range hosts {
		h.Host = f.cluster.Hosts[i]
		c.awaitCardsForSale(h, cards, time.Minute)
	}
	return c, hosts
}

// awaitCardsForSale waits until Nomad would assign so many of a host's cards.
func (c *customer) awaitCardsForSale(h *cardHost, want int, limit time.Duration) {
	c.Helper()
	eventually(c.T, limit, "the cards for sale", func() error {
		node, err := c.f.node(h.Host)
		if err != nil {
			return err
		}
		healthy := 0
		for _, group := range node.NodeResources.Devices {
			for _, card := range group.Instances {
				if card.Healthy {
					healthy++
				}
			}
		}
		if healthy != want {
			return fmt.Errorf("%s has %d, want %d", h.Name, healthy, want)
		}
		return nil
	})
}

// awaitHolder waits until an app has a ready standby, and returns its holder.
func (c *customer) awaitHolder(app string, hosts []*cardHost) (host *cardHost, task *hostapi.TaskStatus) {
	c.Helper()
	eventually(c.T, 2*time.Minute, "a holder and a standby", func() error {
		r, err := c.f.cluster.API.GetPool(c.Context(), &joulev1.GetPoolRequest{Job: app})
		if err != nil || r.Pool.Held != 1 || r.Pool.Ready != 1 {
			return errors.Join(err, fmt.Errorf("the pool is %v", r.GetPool()))
		}
		for _, host = range hosts {
			for _, candidate := range testkit.Must(host.Hostd().Tasks(c.Context())) {
				if candidate.Pool != nil && candidate.Pool.Epoch != 0 {
					task = &candidate
					return nil
				}
			}
		}
		return errors.New("no host has the slot")
	})
	return host, task
}

func allocOf(task *hostapi.TaskStatus) string {
	alloc, _, _ := strings.Cut(task.ID, "/")
	return alloc
}

// probePid returns the process of a host's probe once it answers.
func (h *cardHost) probePid(t *testing.T, except int) (pid int) {
	t.Helper()
	eventually(t, time.Minute, "a probe", func() error {
		for _, path := range testkit.Must(filepath.Glob("/proc/[0-9]*/cmdline")) {
			words, _ := os.ReadFile(path) // the process may have ended
			pid, _ = strconv.Atoi(filepath.Base(filepath.Dir(path)))
			mapped, _ := os.ReadFile(filepath.Join(filepath.Dir(path), "maps"))
			if pid != except && strings.HasSuffix(string(words), "-library\x00"+h.stub.Path+"\x00") && strings.Contains(string(mapped), h.stub.Path) {
				return nil
			}
		}
		return errors.New("none has loaded the library")
	})
	return pid
}

// cardFigures is cards.json.
type cardFigures struct {
	AnswerMs      []int64 `json:"standby_answers_after_ms"`
	BilledAfterMs []int64 `json:"gpu_billed_after_fault_ms"` // below 0: the bill ends before the fault
	ProbeFaults   int     `json:"probe_faults_without_a_move"`
}

// TestDemoCards is the second half of `make demo-failover`: probes fail and nothing moves, then holders lose their cards.
func TestDemoCards(t *testing.T) {
	besideOthers(t)
	// Nomad doubles its pause before each replacement of a task, so an app serves only for a few losses.
	const lossesPerApp = 3
	c, hosts := cardCluster(t, *cardLosses+2)
	var figures cardFigures
	var app string
	for loss := range *cardLosses {
		if loss%lossesPerApp == 0 {
			if app != "" {
				c.types(0, "", "stop", app)
				eventually(t, time.Minute, "the old app's end", func() error { return hasNoTasks(t, hosts) })
			}
			app = fmt.Sprint("model-", loss)
			c.deploy(app, "--gpu", "H100", "--min", "2", "--max", "2", "--command", `sh -c 'cd /tmp; printf %s "$NOMAD_ALLOC_ID" >index.html; exec httpd -f -p $PORT'`)
		}
		if loss == 0 {
			figures.ProbeFaults = breakProbes(c, app, hosts)
		}
		answerMs, billedMs := loseHoldersCard(c, app, hosts, loss)
		figures.AnswerMs, figures.BilledAfterMs = append(figures.AnswerMs, answerMs), append(figures.BilledAfterMs, billedMs)
	}
	writeFigures(t, figures)
	if slowest := slices.Max(figures.AnswerMs); *cardLimit > 0 && slowest > cardLimit.Milliseconds() {
		t.Errorf("a standby answered after %d ms, want at most %v", slowest, *cardLimit)
	}
	if most := slices.Max(figures.BilledAfterMs); most > 2000 {
		t.Errorf("a dead card was billed for %d ms", most)
	}
	c.awaitHolder(app, hosts) // the lost task is replaced on another card
}

func hasNoTasks(t *testing.T, hosts []*cardHost) error {
	for _, h := range hosts {
		for _, task := range testkit.Must(h.Hostd().Tasks(t.Context())) {
			if task.Exit == nil {
				return fmt.Errorf("%s runs %s", h.Name, task.ID)
			}
		}
	}
	return nil
}

// breakProbes makes the holder's probe crash or hang in turn. A hang outlasts a poll, and ends with a kill as hostd's own limit does.
func breakProbes(c *customer, app string, hosts []*cardHost) (faults int) {
	host, holder := c.awaitHolder(app, hosts)
	pid := 0
	for ; faults < *probeFaults; faults++ {
		pid = host.probePid(c.T, pid)
		if faults%2 == 0 {
			succeed(c.T, syscall.Kill(pid, syscall.SIGSTOP))
			time.Sleep(1500 * time.Millisecond)
		}
		succeed(c.T, syscall.Kill(pid, syscall.SIGKILL))
		c.serves(app, allocOf(holder))
	}
	host.probePid(c.T, pid)
	if _, now := c.awaitHolder(app, hosts); now.ID != holder.ID || now.Pool.Epoch != holder.Pool.Epoch {
		c.Fatalf("the slot has moved from %+v to %+v", holder.Pool, now.Pool)
	}
	return faults
}

// loseHoldersCard returns when a standby has answered, and for how long the card was billed, both from its loss.
func loseHoldersCard(c *customer, app string, hosts []*cardHost, round int) (answerMs, billedMs int64) {
	host, holder := c.awaitHolder(app, hosts)
	time.Sleep(time.Duration(round) * 373 * time.Millisecond % time.Second) // at any moment between two polls
	host.add("lost " + holder.GPU.Devices[0])
	lost := time.Now()
	answerMs = c.awaitOtherTask(app, allocOf(holder)).Sub(lost).Milliseconds()
	lease := c.f.closed(c.T, allocOf(holder))
	cardMs := int64(lease.GetBilled().GetGpuMs() + lease.GetStandby().GetGpuMs())
	return answerMs, cardMs - lost.Sub(holder.StartedAt).Milliseconds()
}

// awaitOtherTask returns when another task of an app has first answered. No request waits for the one before it, since
// a request that is in flight when its task is killed isn't repeated until the pool has a spare task again (rule W9).
func (c *customer) awaitOtherTask(app, alloc string) time.Time {
	var requests sync.WaitGroup
	defer requests.Wait()
	answered := make(chan time.Time, 1)
	for timeout := time.After(time.Minute); ; {
		requests.Go(func() {
			if answer := c.visit(app, "/"); strings.HasPrefix(answer, "200 ") && answer != "200 "+alloc {
				select {
				case answered <- time.Now():
				default:
				}
			}
		})
		select {
		case at := <-answered:
			return at
		case <-timeout:
			c.Fatal("no standby answers")
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// Each host has one card. The first dies under a run, and comes back.
func TestH8_ARunResumesOnAnotherCard(t *testing.T) {
	besideOthers(t)
	c, hosts := cardCluster(t, 1)
	c.types(0, "", "run", "--detach", "--name", "train", "--gpu", "H100", "--memory", "32", c.image, "sleep", "600")
	awaitRun := func(among ...*cardHost) (host *cardHost, task *hostapi.TaskStatus) {
		eventually(t, 2*time.Minute, "the run's task", func() error {
			for _, host = range among {
				if task = host.running(t); task != nil {
					return nil
				}
			}
			return errors.New("it runs nowhere")
		})
		return host, task
	}
	first, task := awaitRun(hosts...)
	fault := "lost " + task.GPU.Devices[0]
	first.add(fault)
	second, task := awaitRun(hosts[1-slices.Index(hosts, first)])
	c.soonSees(first.Name+`.*`+`has stopped answering`, "runs", "train")

	// Nomad ignores a fingerprint without devices.
	c.awaitCardsForSale(first, 0, time.Minute)
	eventually(t, time.Minute, "the operator's warning", func() error {
		status := c.command("status")
		status.Env = c.f.cluster.Env()
		out, _ := status.CombinedOutput() // other warnings may set its exit code
		if !strings.Contains(string(out), "1 host has a faulty GPU: "+first.Name) {
			return errors.New(string(out))
		}
		return nil
	})
	first.remove(fault)

	second.add("xid " + task.GPU.Devices[0] + " 119")
	c.soonSees(`"state": ?"failed"`, "runs", "train", "--output", "json")
	c.awaitCardsForSale(second, 0, time.Minute)
	c.types(0, "", "retry", "train") // it waits until the first card has answered for a minute
	awaitRun(first)
}

// The program notices the fault before a slow probe does, saves what it reads from the card, and fails.
func TestH8_AnAttachedRunKeepsItsLastGoodCheckpoint(t *testing.T) {
	besideOthers(t)
	c, hosts := cardCluster(t, 1)
	checkpoint := t.TempDir()
	const program = `if [ -e /checkpoint/step ]; then exec grep -q good /checkpoint/step; fi
		trap 'echo garbage >/checkpoint/step; exit 1' USR1; echo good >/checkpoint/step; sleep 600 & wait`
	var attached sync.WaitGroup
	defer attached.Wait()
	attached.Go(func() {
		run := c.command("run", "--gpu", "H100", "--memory", "32", "--timeout", "2m", "--checkpoint", checkpoint, "--checkpoint-every", "5s", c.image, "sh", "-c", program)
		if _, err := outcomeIs(run, 0, "its GPU has failed"); err != nil {
			t.Error(err)
		}
	})
	eventually(t, time.Minute, "a checkpoint", func() error {
		_, err := os.Stat(filepath.Join(checkpoint, "step"))
		return err
	})
	for _, host := range hosts {
		if task := host.running(t); task != nil {
			host.add("slow nvmlDeviceGetHandleByUUID 3000")
			host.add("lost " + task.GPU.Devices[0])
			succeed(t, host.Hostd().Signal(t.Context(), task.ID, &hostapi.SignalRequest{Signal: "SIGUSR1"}))
			return
		}
	}
	t.Fatal("it runs nowhere")
}
