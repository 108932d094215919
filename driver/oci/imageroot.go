package oci

import (
	"fmt"
	"math"
	"slices"

	"github.com/opencontainers/runtime-spec/specs-go"
)

// ptysMax keeps one task from taking all of the kernel's pseudo-terminals, 3,072 by
// default: each `alloc exec` needs one.
const ptysMax = "max=64"

// mounts are those of a task on an image's root, before its own.
func (r *Root) mounts() []specs.Mount {
	sys := specs.Mount{Destination: "/sys", Type: "sysfs", Source: "sysfs", Options: []string{"nosuid", "noexec", "nodev", "ro"}}
	if r.Sys != "" {
		// A sysfs belongs to the network namespace, which is not the task's own: in
		// a user namespace it can't be mounted, but bound.
		sys = specs.Mount{Destination: "/sys", Type: "bind", Source: r.Sys, Options: []string{"bind", "nosuid", "noexec", "nodev", "ro"}}
	}
	return []specs.Mount{
		{Destination: "/proc", Type: "proc", Source: "proc", Options: []string{"nosuid", "noexec", "nodev"}},
		// Files in /dev use the task's memory, which killing a process doesn't free. So it has room only for devices.
		{Destination: "/dev", Type: "tmpfs", Source: "tmpfs", Options: []string{"nosuid", "noexec", "strictatime", "mode=755", "size=1024k", "nr_inodes=1024"}},
		{Destination: "/dev/pts", Type: "devpts", Source: "devpts",
			Options: []string{"nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5", ptysMax}},
		{Destination: "/dev/shm", Type: "tmpfs", Source: "shm", Options: []string{"nosuid", "noexec", "nodev", "mode=1777", "size=65536k"}},
		{Destination: "/dev/mqueue", Type: "mqueue", Source: "mqueue", Options: []string{"nosuid", "noexec", "nodev"}},
		sys,
		{Destination: "/sys/fs/cgroup", Type: "cgroup", Source: "cgroup", Options: []string{"nosuid", "noexec", "nodev", "relatime", "ro"}},
	}
}

// apply makes the spec one of a task on this root.
func (r *Root) apply(s *specs.Spec) {
	s.Root = &specs.Root{Path: r.Dir, Readonly: r.ReadOnly}
	if r.FirstID == 0 {
		return
	}
	var m []specs.LinuxIDMapping
	for _, h := range r.ranges() {
		m = append(m, specs.LinuxIDMapping{ContainerID: h.Task, HostID: h.Host, Size: h.Size})
	}
	s.Linux.UIDMappings, s.Linux.GIDMappings = m, m
	s.Linux.Namespaces = append(s.Linux.Namespaces, specs.LinuxNamespace{Type: specs.UserNamespace})
}

// ranges are all of the task's ids.
func (r *Root) ranges() []IDRange {
	return append([]IDRange{{Host: r.FirstID, Size: r.IDs}}, r.HighIDs...)
}

// InTask is the task's id that is the host's; 0 where the task has none that is.
func (r *Root) InTask(host uint32) uint32 {
	if r.FirstID == 0 {
		return host
	}
	for _, m := range r.ranges() {
		if host >= m.Host && host-m.Host < m.Size {
			return m.Task + host - m.Host
		}
	}
	return 0
}

// checkUser says whether the task has the ids of its user: nil, or which it has. Runtimes
// take none above 31 bits, as Docker.
func (r *Root) checkUser(u specs.User) error {
	for _, id := range append([]uint32{u.UID, u.GID}, u.AdditionalGids...) {
		has := func(m IDRange) bool { return id >= m.Task && id-m.Task < m.Size }
		if id > math.MaxInt32 || r.FirstID > 0 && !slices.ContainsFunc(r.ranges(), has) {
			return fmt.Errorf("user: a task has the ids from 0 to 65535 here, those of its image's files and users, and those that its job names, up to %d (got %d)", math.MaxInt32, id)
		}
	}
	return nil
}
