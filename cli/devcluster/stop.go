package devcluster

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/driver/cgroup"
)

// stopTimeout bounds the whole of Stop.
const stopTimeout = 40 * time.Second

// serverStopTimeout is above what a settlement server may take after a network fault: 5 s for
// running calls, 2 s for proposals, and 10 s for a Raft call to a peer.
const serverStopTimeout = 30 * time.Second

// Stop ends everything that the cluster started: jobs, tasks, agents, hostd
// processes, then mounts and cgroups that Nomad leaves behind. It removes no
// files in the cluster's directory. It is safe to call on a cluster that started only in part.
func (c *Cluster) Stop() error {
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	var errs []error
	if c.Nomad != nil {
		errs = append(errs, c.stopJobs(ctx))
	}
	for _, h := range c.Hosts {
		errs = append(errs, h.stop(ctx))
		if h.Link != nil {
			errs = append(errs, h.Link.close())
		}
	}
	if c.Nomad != nil {
		errs = append(errs, c.Nomad.Stop(10*time.Second))
	}
	if c.Gateway != nil && c.Gateway.Process != nil {
		errs = append(errs, c.Gateway.Stop(10*time.Second))
	}
	for _, s := range c.Servers {
		if s.Process != nil {
			errs = append(errs, s.Stop(serverStopTimeout))
		}
		if s.Link != nil {
			errs = append(errs, s.Link.close())
		}
	}
	errs = append(errs, killBelow(c.cfg.Dir), removeTaskGroups(c.cfg.Dir), removeMounts(c.cfg.Dir), removeNomadGroups(c.cfg.Dir))
	return errors.Join(errs...)
}

// stopJobs deregisters every job and waits until no allocation runs, so that
// tasks end the way Nomad ends them.
func (c *Cluster) stopJobs(ctx context.Context) error {
	q := (&api.QueryOptions{Namespace: api.AllNamespacesNamespace}).WithContext(ctx)
	jobs, _, err := c.NomadAPI.Jobs().List(q)
	if err != nil {
		return nil // Nomad is not up: nothing runs through it
	}
	for _, j := range jobs {
		w := (&api.WriteOptions{Namespace: j.Namespace}).WithContext(ctx)
		if _, _, err := c.NomadAPI.Jobs().Deregister(j.ID, false, w); err != nil {
			return fmt.Errorf("stop job %s: %w", j.ID, err)
		}
	}
	return poll(ctx, "allocations to end", func() error {
		allocs, _, err := c.NomadAPI.Allocations().List(q)
		if err != nil {
			return err
		}
		for _, a := range allocs {
			if a.ClientStatus == api.AllocClientStatusRunning {
				return fmt.Errorf("allocation %s still runs", a.ID)
			}
		}
		return nil
	})
}

// stop ends the host's agent, then its hostd with the tasks that it still has.
func (h *Host) stop(ctx context.Context) error {
	var errs []error
	if h.Agent != nil {
		errs = append(errs, h.Agent.Stop(15*time.Second))
	}
	hostd := h.Hostd()
	info, err := hostd.Host(ctx)
	if err != nil {
		return errors.Join(errs...) // hostd is not running
	}
	tasks, err := hostd.Tasks(ctx)
	errs = append(errs, err)
	for _, t := range tasks {
		errs = append(errs, hostd.Destroy(ctx, t.ID, true))
	}
	if err := syscall.Kill(info.Pid, syscall.SIGTERM); err != nil {
		errs = append(errs, fmt.Errorf("stop hostd of %s: %w", h.Name, err))
	}
	for _, r := range info.Relays {
		if err := syscall.Kill(r.Pid, syscall.SIGTERM); err != nil && !errors.Is(err, syscall.ESRCH) {
			errs = append(errs, fmt.Errorf("stop relay of %s: %w", h.Name, err))
		}
	}
	errs = append(errs, poll(ctx, "hostd of "+h.Name+" to end", func() error {
		if syscall.Kill(info.Pid, 0) == nil {
			return fmt.Errorf("process %d is alive", info.Pid)
		}
		return nil
	}))
	return errors.Join(errs...)
}

func poll(ctx context.Context, what string, check func() error) error {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		err := check()
		if err == nil {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("wait for %s: %w", what, err)
		}
	}
}

// cgroupPrefix begins the parent cgroup of each Nomad client of the cluster in dir.
// On v2, Nomad 1.6 reserves no cores unless that parent is directly below the root.
func cgroupPrefix(dir string) string {
	return fmt.Sprintf("/nomad-joule-%08x-", crc32.ChecksumIEEE([]byte(dir)))
}

// removeNomadGroups removes Nomad's cgroups, as far as they are empty. Those that all agents share stay while another
// one runs on this machine. So does the parent of the tasks' cgroups, because another process may be using it.
func removeNomadGroups(dir string) error {
	parents := []string{cgroupPrefix(dir) + "*"}
	if !otherAgents() {
		parents = append(parents, "/nomad", "/nomad.slice")
	}
	var dirs []string
	for _, parent := range parents {
		inV1, _ := filepath.Glob(cgroup.DefaultRoot + "/*" + parent)
		inV2, _ := filepath.Glob(cgroup.DefaultRoot + parent)
		for _, top := range append(inV1, inV2...) {
			_ = filepath.WalkDir(top, func(path string, d os.DirEntry, err error) error { // another cluster may be removing it
				if err == nil && d.IsDir() {
					dirs = append(dirs, path)
				}
				return nil
			})
		}
	}
	for _, group := range slices.Backward(dirs) {
		// A cluster that may not remove cgroups has made none.
		err := os.Remove(group)
		isNotOurs := errors.Is(err, os.ErrPermission) || errors.Is(err, syscall.EROFS)
		if err != nil && !isNotOurs && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, syscall.EBUSY) {
			return err
		}
	}
	return nil
}

// otherAgents reports whether a Nomad agent runs on this machine. Ours have
// ended.
func otherAgents() bool {
	procs, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, p := range procs {
		b, err := os.ReadFile(p)
		if err != nil {
			continue // it has ended meanwhile
		}
		args := strings.Split(string(b), "\x00")
		if len(args) > 1 && filepath.Base(args[0]) == "nomad" && args[1] == "agent" {
			return true
		}
	}
	return false
}
