package plugin

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nomadplugin"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
	"github.com/joulecloud/joule/internal/taskconfig"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/money"
)

// checkAmounts tells the customer of a bad amount before a lease is asked for. Settlement has the last word:
// it reads the amounts from Nomad's own copy of the job, so that a host cannot change them.
func checkAmounts(c *taskconfig.Config) error {
	var faults []error
	amount := func(field, value string) {
		if value == "" {
			return
		}
		if _, err := money.Parse(money.USD, field, value); err != nil {
			faults = append(faults, err)
		}
	}
	amount("budget", c.Budget)
	for _, name := range dimension.Names() {
		amount("max_price."+name, c.MaxPrice[name])
	}
	return errors.Join(faults...)
}

// pullWait returns the longest time that hostd takes for a task's image and models.
func pullWait(req *hostapi.StartRequest) time.Duration {
	if req.Image == "" {
		return 0
	}
	each := cmp.Or(time.Duration(req.PullMs)*time.Millisecond, hostapi.PullMax)
	if len(req.Models) > 0 {
		return 2 * each
	}
	return each
}

// taskState is what a task's handle keeps, so that a later plugin can tell
// whether a task that hostd knows is the one that was started.
type taskState struct {
	TaskID      string
	Socket      string // hostd's, when the task was started
	LeaseID     uint64
	ContainerID string
}

// startRequest turns Nomad's task into hostd's. Its errors are faults of the
// job: trying again cannot help.
func startRequest(cfg *nomadpb.TaskConfig) (*hostapi.StartRequest, error) {
	var tc taskconfig.Config
	if err := nomadplugin.Decode(cfg.MsgpackDriverConfig, &tc); err != nil {
		return nil, fmt.Errorf("decode task config: %w", err)
	}
	alloc, rest, ok1 := strings.Cut(cfg.Id, "/")
	slash := strings.LastIndexByte(rest, '/')
	if !ok1 || slash < 0 {
		return nil, fmt.Errorf("task id: want alloc/task/invocation (got %q)", cfg.Id)
	}
	mounts, mountsErr := volumeMounts(cfg.Mounts)
	if cfg.Resources.GetAllocatedResources() == nil {
		return nil, errors.Join(tc.Validate(), checkAmounts(&tc), mountsErr, errors.New("resources: missing"))
	}
	placement := placementOf(cfg)
	settings, configErr := tc.Resolve(placement)
	devices, devicesErr := taskDevices(cfg, tc.GPUs())
	portsErr := checkPortMap(portsOf(cfg, taskconfig.Merge(tc.PortMap)), inGroup(cfg))
	if err := errors.Join(configErr, checkAmounts(&tc), mountsErr, devicesErr, portsErr); err != nil {
		return nil, err
	}

	env, _ := withoutNVIDIA(cfg)
	req := &hostapi.StartRequest{
		ID:         cfg.Id,
		AllocID:    alloc,
		Task:       rest[:slash],
		Invocation: rest[slash+1:],
		Command:    tc.Command,
		Args:       tc.Args,
		Env:        env,
		User:       cfg.User,
		WorkDir:    settings.WorkDir,
		AllocDir:   placement.Dirs.Alloc,
		LocalDir:   placement.Dirs.Local,
		SecretsDir: placement.Dirs.Secrets,
		CPUShares:  cpuShares(cfg.Resources.AllocatedResources.GetCpu().GetCpuShares(), cfg.Resources.LinuxResources),
		MemoryMiB:  placement.MemoryMiB,
		MemoryMax:  settings.MemoryMax,
		Mounts:     mounts,

		JobNamespace: cfg.Namespace,
		Image:        settings.Image,
		PullMs:       settings.PullTimeout.Milliseconds(),
		Entrypoint:   taskconfig.StringList(tc.Entrypoint),
		Runtime:      settings.Runtime,
		CPUMilli:     cpuMilli(cfg.Resources.LinuxResources),
		CPUHardLimit: tc.CPUHardLimit,
		CapAdd:       tc.CapAdd,
		CapDrop:      tc.CapDrop,
		Ulimits:      tc.Ulimit,
		PidsLimit:    tc.PidsLimit,
		DiskLimit:    settings.DiskLimit,
		ReadOnlyRoot: tc.ReadOnlyRoot,
		JobKeys:      jobKeysOf(&tc, settings),
		Secrets:      settings.Secrets,
		AuthSecret:   tc.AuthSecret,
		LogKeep:      settings.LogKeep,

		Devices:      devices,
		DevicesNamed: len(tc.GPUs()) > 0,
		Pool:         (*hostapi.Pool)(tc.Pool),
		Service:      (*hostapi.Service)(settings.Service),
		Reach:        settings.Reach,
		NetworkHost:  settings.NetworkHost,
		NetworkNone:  tc.NetworkMode == "none",
		Hostname:     tc.Hostname,
	}
	if !settings.NoLogs {
		req.StdoutPath, req.StderrPath = fifoPath(cfg.StdoutPath), fifoPath(cfg.StderrPath)
	}
	req.Cores, req.SharedCores = cores(cfg.Resources.LinuxResources)
	if inGroup(cfg) && !req.NetworkHost {
		if cfg.NetworkIsolationSpec.Path == "" {
			return nil, errors.New("network: Nomad made no namespace for the group")
		}
		req.NetworkPath = cfg.NetworkIsolationSpec.Path
		req.Namespace, req.Ports = cfg.Namespace, publishedPorts(cfg)
	}
	if req.Hostname == "" && (req.NetworkNone || req.NetworkPath != "") {
		req.Hostname = hostsConfig(cfg).Hostname
	}
	return req, nil
}

func jobKeysOf(tc *taskconfig.Config, settings *taskconfig.Settings) hostapi.JobKeys {
	keys := hostapi.JobKeys{
		ShmBytes: settings.ShmBytes, Groups: tc.GroupAdd, Labels: taskconfig.Merge(tc.Labels), Sysctls: taskconfig.Merge(tc.Sysctl),
		Init: tc.Init, Stdin: tc.Interactive, Terminal: tc.TTY, OOMScoreAdj: tc.OOMScoreAdj, CPUPeriodUs: tc.CPUPeriod,
		Login: (*hostapi.Login)(settings.Login), ForcePull: tc.ForcePull,
	}
	for _, v := range settings.Volumes {
		keys.Volumes = append(keys.Volumes, hostapi.Volume(v))
	}
	for _, m := range settings.Tmpfs {
		keys.Tmpfs = append(keys.Tmpfs, hostapi.Tmpfs(m))
	}
	for _, m := range settings.Models {
		keys.Models = append(keys.Models, hostapi.Model(m))
	}
	return keys
}

// placementOf returns what Nomad has given a task.
func placementOf(cfg *nomadpb.TaskConfig) *taskconfig.Placement {
	dirs, memory := nomadplugin.DirsOf(cfg), cfg.Resources.AllocatedResources.GetMemory()
	gpus, _ := taskDevices(cfg, nil) // startRequest reports the error
	p := &taskconfig.Placement{
		AllocID:      cfg.AllocId,
		Namespace:    cfg.Namespace,
		Dirs:         taskconfig.Dirs{Task: dirs.Task, Alloc: dirs.Alloc, Local: dirs.Local, Secrets: dirs.Secrets},
		MemoryMiB:    memory.GetMemoryMb(),
		MemoryMax:    memory.GetMemoryMaxMb(),
		HasGPU:       len(gpus) > 0,
		GroupNetwork: inGroup(cfg),
	}
	for _, port := range portsOf(cfg, nil) {
		p.Ports = append(p.Ports, port.label)
	}
	return p
}

// volumeMounts are the volumes that Nomad mounts into the task: those that the
// supplier registered on the client, and CSI's.
func volumeMounts(volumes []*nomadpb.Mount) ([]hostapi.Mount, error) {
	var out []hostapi.Mount
	var faults []error
	for _, m := range volumes {
		// What a task mounts stays its own: no mount goes from it to the host.
		switch m.PropagationMode {
		case "", "private", "host-to-task":
		default:
			faults = append(faults, fmt.Errorf("volume_mount: propagation_mode must be %q or %q (got %q for destination %q)",
				"private", "host-to-task", m.PropagationMode, m.TaskPath))
			continue
		}
		out = append(out, hostapi.Mount{HostPath: m.HostPath, TaskPath: m.TaskPath, ReadOnly: m.Readonly})
	}
	return out, errors.Join(faults...)
}

// fifoPath is one of Nomad's log FIFOs; "" for a job without logs (its logs block
// says disabled), for which Nomad names the null device.
func fifoPath(path string) string {
	if path == os.DevNull {
		return ""
	}
	return path
}

// cores are those that Nomad reserved for the task, or the cgroup of those that it
// leaves to all others. With cgroups v2, Nomad names the task's own scope. Nomad 1.6
// writes the shared cores into each scope, and later versions into share.slice above them.
func cores(r *nomadpb.LinuxResources) (own, shared string) {
	switch {
	case r == nil:
		return "", ""
	case r.CpusetCpus != "":
		return r.CpusetCpus, ""
	case filepath.Base(filepath.Dir(r.CpusetCgroup)) == "share.slice":
		return "", filepath.Dir(r.CpusetCgroup)
	}
	return "", r.CpusetCgroup
}

// sharesMax is the most shares of CPU that a kernel knows.
const sharesMax = 1 << 18

// cpuShares weighs the task against others. Where the node has more MHz than a kernel
// knows shares, it is the task's part of them, as with Nomad's Docker driver.
func cpuShares(mhz int64, r *nomadpb.LinuxResources) int64 {
	if r == nil || r.PercentTicks <= 0 || float64(mhz)/r.PercentTicks <= sharesMax {
		return min(mhz, sharesMax)
	}
	return max(1, int64(min(r.PercentTicks, 1)*sharesMax))
}

// cpuMilli is the task's share of the node's CPU in 1/1000 core; 0: not known.
func cpuMilli(r *nomadpb.LinuxResources) int64 {
	if r == nil || r.PercentTicks <= 0 {
		return 0
	}
	return max(1, int64(r.PercentTicks*float64(runtime.NumCPU())*1000))
}
