package container

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/image"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/internal/volume"
)

// makeRoot mounts a task's root from its image. It also makes the bind mounts that the
// runtime can't: id-mapped ones, and those whose paths tasks could change.
func (r *Runner) makeRoot(ctx context.Context, images *image.Store, im *image.Image, models []*image.Image, containerID string, req *hostapi.StartRequest, t *oci.Task, mapIDs bool) error {
	opt := image.RootOptions{MapIDs: mapIDs, IDs: numericIDs(t), DiskLimit: diskLimit(r.cfg.Isolation.DiskMax, req)}
	var bound []int // their places in t.Mounts
	for i, m := range t.Mounts {
		if mapIDs || m.Below != "" {
			bound = append(bound, i)
			opt.Binds = append(opt.Binds, image.Bind{Source: m.Source, Below: m.Below, ReadOnly: m.ReadOnly, Own: m.Source == req.SecretsDir && m.Below == ""})
		}
	}
	for i, m := range models {
		bound = append(bound, len(t.Mounts))
		t.Mounts = append(t.Mounts, oci.Mount{Target: req.Models[i].TaskPath, ReadOnly: true})
		opt.Binds = append(opt.Binds, image.Bind{Model: m, ReadOnly: true})
	}
	for _, m := range req.Kept {
		name := image.KeptName(req.JobNamespace, t.User, fmt.Sprint(m.Name, " ", m.Mode == volume.Cache))
		bound = append(bound, len(t.Mounts))
		t.Mounts = append(t.Mounts, oci.Mount{Target: m.Path, ReadOnly: m.Mode == volume.ReadOnly})
		opt.Binds = append(opt.Binds, image.Bind{Kept: name, IsCache: m.Mode == volume.Cache, Source: volume.FilesDir, ReadOnly: m.Mode == volume.ReadOnly})
		if m.Mode != volume.Cache { // for the init
			bound = append(bound, len(t.Mounts))
			t.Mounts = append(t.Mounts, oci.Mount{Target: m.WorkDir()})
			opt.Binds = append(opt.Binds, image.Bind{Kept: name})
		}
	}
	if mapIDs {
		opt.Binds = append(opt.Binds, image.Bind{Source: "/sys", Plain: true, ReadOnly: true})
	}
	root, err := images.Mount(im, containerID, opt)
	if err != nil {
		return err
	}
	t.Root = &oci.Root{Dir: root.Dir, ReadOnly: req.ReadOnlyRoot, FirstID: root.IDs.First}
	for _, r := range root.IDs.High {
		t.Root.HighIDs = append(t.Root.HighIDs, oci.IDRange(r))
	}
	for n, i := range bound {
		t.Mounts[i].Source = root.Binds[n]
	}
	if mapIDs {
		t.Root.IDs, t.Root.Sys = image.IDsPerTask, root.Binds[len(root.Binds)-1]
		if err := mountSys(t, t.Root.Sys); err != nil {
			return err
		}
	}
	return fillVolumes(ctx, req, &r.cfg.Isolation, t.Root)
}

// mountSys mounts the sysfs of the task's own network, if it has one. The host's sysfs
// would show the host's interfaces.
func mountSys(t *oci.Task, at string) error {
	mount := func() error {
		if err := unix.Mount("sysfs", at, "sysfs", 0, ""); err != nil {
			return fmt.Errorf("mount the sysfs of the task's network: %w", err)
		}
		return nil
	}
	switch {
	case t.NetworkNone: // the runtime makes the task's; this one ends at once, and its sysfs has no interface
		return oci.InNewNetwork(mount)
	case t.NetworkPath != "":
		return oci.InNetwork(t.NetworkPath, mount)
	}
	return nil
}

// numericIDs returns the task's user and groups that are given as numbers. Names resolve to
// ids of the image.
func numericIDs(t *oci.Task) (out []uint32) {
	for _, text := range append(strings.Split(t.User, ":"), t.Groups...) {
		if id, err := strconv.ParseUint(text, 10, 32); err == nil {
			out = append(out, uint32(id))
		}
	}
	return out
}
