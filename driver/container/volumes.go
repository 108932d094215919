package container

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nofollow"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/internal/taskconfig"
)

// below says whether path is dir, or lies in it.
func below(dir, path string) bool {
	rel, err := filepath.Rel(dir, path)
	return dir != "" && err == nil && filepath.IsLocal(rel)
}

// volume converts a job's volume to a mount. The source must be in the allocation's shared
// directory, the task's directory or the supplier's allow_paths. Tasks can replace such a
// path with a symlink at any time, so the mount follows none.
func (c *Isolation) volume(req *hostapi.StartRequest, v hostapi.Volume) (oci.Mount, error) {
	m := oci.Mount{Source: filepath.Clean(v.HostPath), Target: v.TaskPath, ReadOnly: v.ReadOnly}
	taskDir := filepath.Dir(req.LocalDir)
	switch {
	case below(req.AllocDir, m.Source):
		m.Below = filepath.Dir(req.AllocDir)
		// Nomad's agent follows links among the logs: see ociTask.
		m.ReadOnly = m.ReadOnly || below(filepath.Join(req.AllocDir, "logs"), m.Source)
	case below(taskDir, m.Source):
		m.Below = filepath.Dir(req.AllocDir)
		return m, taskconfig.CheckSource(taskDir, m.Source)
	default:
		for _, dir := range c.AllowPaths {
			if below(dir, m.Source) {
				m.Below = dir
				return m, nil
			}
		}
		return m, fmt.Errorf("volumes: this host's supplier opens no such path to jobs (got %q, isolation.allow_paths is %q): "+
			"name one in the task's directory (\"local/...\") or the group's (\"../alloc/data/...\"). ephemeral_disk { sticky = true } keeps both for a replacement on the same host", m.Source, c.AllowPaths)
	}
	return m, nil
}

// checkVolumes validates a job's volumes and returns their mounts. It creates nothing.
func (c *Isolation) checkVolumes(req *hostapi.StartRequest) ([]oci.Mount, error) {
	var out []oci.Mount
	var errs []error
	if len(req.Volumes) > 0 && req.Image == "" {
		return nil, errors.New("volumes: need an image")
	}
	for _, v := range req.Volumes {
		m, err := c.volume(req, v)
		if err == nil && !v.Make {
			f, openErr := nofollow.Open(m.Below, m.Source, unix.O_PATH)
			if err = openErr; err == nil {
				err = f.Close()
			} else {
				err = fmt.Errorf("volumes: %w", err)
			}
		}
		errs = append(errs, err)
		out = append(out, m)
		if m.Source == req.AllocDir && req.AllocDir != "" && isDir(filepath.Join(req.AllocDir, "logs")) {
			out = append(out, oci.Mount{Source: filepath.Join(req.AllocDir, "logs"), Below: m.Below, Target: filepath.Join(m.Target, "logs"), ReadOnly: true})
		}
	}
	return out, errors.Join(errs...)
}

// makeVolumes creates missing volume directories, as Docker does, and returns the mounts,
// parents before nested ones.
func (c *Isolation) makeVolumes(req *hostapi.StartRequest) ([]oci.Mount, error) {
	for _, v := range req.Volumes {
		m, err := c.volume(req, v)
		if err == nil && v.Make {
			err = nofollow.MkdirAll(m.Below, m.Source)
		}
		if err != nil {
			return nil, err
		}
	}
	mounts, err := c.checkVolumes(req)
	slices.SortStableFunc(mounts, func(a, b oci.Mount) int {
		return strings.Count(filepath.Clean(a.Target), "/") - strings.Count(filepath.Clean(b.Target), "/")
	})
	return mounts, err
}

// ownDirs returns a task's directories on the host's disk, including those of its volumes.
func ownDirs(req *hostapi.StartRequest) []string {
	dirs := []string{req.AllocDir, req.LocalDir}
	taskDir := filepath.Dir(req.LocalDir)
	for _, v := range req.Volumes {
		rel, err := filepath.Rel(taskDir, v.HostPath)
		if err != nil || !filepath.IsLocal(rel) {
			continue
		}
		first, _, _ := strings.Cut(rel, "/")
		dir := filepath.Join(taskDir, first)
		if dir != req.SecretsDir && !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}
