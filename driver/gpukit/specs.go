package gpukit

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/joulecloud/joule/driver/cdi"
	"github.com/joulecloud/joule/driver/gpu"
)

const ctkWait = 30 * time.Second

// checkCDISpecs checks that the CDI specs list every usable device under the name that
// hostd uses, and refer only to existing files. If there are no specs, it checks one that
// nvidia-ctk generates in a temporary directory.
func (k *kit) checkCDISpecs(ctx context.Context) {
	var names []string
	for _, d := range k.inv.Devices {
		if d.MIG == nil || !*d.MIG {
			names = append(names, gpu.CDIName(d.UUID))
		}
	}
	if len(names) == 0 {
		return
	}
	dirs := cdi.Dirs(k.cfg.CDIDirs)
	c := Check{What: "CDI specs name every device by its UUID", By: strings.Join(dirs, ", "), Theirs: "specs", Verdict: OK}
	if !hasSpecs(dirs) {
		c.Theirs = "no specs"
		c.Note = "tasks need one, written as root: " + cdi.Generate("/etc/cdi/nvidia.yaml")
		dir, err := k.generateSpec(ctx)
		if err != nil {
			c.Verdict, c.Note = Unknown, c.Note+"\n"+err.Error()
			k.report.add(c)
			return
		}
		defer func() { _ = os.RemoveAll(dir) }() // at worst a small file stays in /tmp
		dirs, c.By, c.Theirs = cdi.Dirs{dir}, "nvidia-ctk", "what it would write"
	}
	c.Ours = "yes"
	if err := errors.Join(dirs.Check(names), dirs.Stale("", names...)); err != nil {
		c.Ours, c.Verdict, c.Note = "no", Differs, err.Error()
	}
	k.report.add(c)
	k.checkInjection(dirs, names)
}

// hasSpecs says whether there is any spec file.
func hasSpecs(dirs []string) bool {
	for _, dir := range dirs {
		for _, ext := range []string{"*.json", "*.yaml"} {
			if files, err := filepath.Glob(filepath.Join(dir, ext)); err == nil && len(files) > 0 {
				return true
			}
		}
	}
	return false
}

// generateSpec runs nvidia-ctk to write a spec into a new temporary directory, and returns
// the directory.
func (k *kit) generateSpec(ctx context.Context) (string, error) {
	if k.cfg.CTK == "" {
		return "", errors.New("there is no nvidia-ctk: install the NVIDIA Container Toolkit")
	}
	dir, err := os.MkdirTemp("", "joule-gpu-kit-")
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, ctkWait)
	defer cancel()
	args := strings.Fields(cdi.Generate(filepath.Join(dir, "nvidia.yaml")))[1:]
	cmd := exec.CommandContext(ctx, k.cfg.CTK, args...)
	cmd.WaitDelay = time.Second
	var stderr tail
	cmd.Stderr = &stderr
	if err := cmd.Run(); err != nil {
		return "", errors.Join(errors.New("nvidia-ctk: "+err.Error()+": "+stderr.lastLine()), os.RemoveAll(dir))
	}
	return dir, nil
}
