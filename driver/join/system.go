package join

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/driver/internal/cni"
	"github.com/joulecloud/joule/driver/unmount"
	"github.com/joulecloud/joule/internal/atomicfile"
	"github.com/joulecloud/joule/internal/hostneeds"
)

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// firstExisting returns the first of the paths that exists, or "".
func firstExisting(paths ...string) string {
	for _, path := range paths {
		if exists(path) {
			return path
		}
	}
	return ""
}

// findProgram also looks where a root shell that came from `su` doesn't.
func findProgram(name string) string {
	path, _ := exec.LookPath(name)
	return firstExisting(path, "/usr/sbin/"+name, "/sbin/"+name)
}

func run(ctx context.Context, program string, args ...string) (stdout string, _ error) {
	out, err := exec.CommandContext(ctx, program, args...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%s %s: %w: %s", program, strings.Join(args, " "), err, bytes.TrimSpace(exit.Stderr))
	}
	return strings.TrimSpace(string(out)), err
}

func systemctl(ctx context.Context, args ...string) error {
	_, err := run(ctx, "systemctl", args...)
	return err
}

// put gives a file this content in one step, and says so unless it had it.
func (s *setup) put(path string, content []byte, mode fs.FileMode) error {
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, content) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	if err := atomicfile.Write(path, content, mode); err != nil {
		return err
	}
	s.Say("  wrote %s", path)
	return nil
}

// remove deletes files and directories.
func (s *setup) remove(paths ...string) error {
	for _, path := range paths {
		if !exists(path) {
			continue
		}
		if err := unmount.Below(path); err != nil {
			return err
		}
		if err := os.RemoveAll(path); err != nil {
			return err
		}
		s.Say("  removed %s", path)
	}
	return nil
}

// keepRunning enables a unit, and restarts it unless it runs and is newer than all of its files.
func (s *setup) keepRunning(ctx context.Context, unit, purpose string, files ...string) error {
	if err := errors.Join(systemctl(ctx, "daemon-reload"), systemctl(ctx, "enable", "--quiet", unit)); err != nil {
		return err
	}
	if !startedBefore(ctx, unit, files...) && systemctl(ctx, "is-active", "--quiet", unit) == nil {
		return nil
	}
	s.Say("Starting %s, which %s.", unit, purpose)
	return systemctl(ctx, "restart", unit)
}

// startedBefore reports whether one of the files has changed since a unit was started.
func startedBefore(ctx context.Context, unit string, files ...string) bool {
	text, _ := run(ctx, "systemctl", "show", "--value", "--timestamp=us+utc", "--property=ExecMainStartTimestamp", unit)
	started, _ := time.Parse("Mon 2006-01-02 15:04:05 MST", text)
	if started.IsZero() && systemctl(ctx, "is-active", "--quiet", unit) != nil {
		return false
	}
	return slices.ContainsFunc(files, func(path string) bool {
		info, err := os.Stat(path)
		return err == nil && info.ModTime().After(started)
	})
}

// checkPrograms finds what would stop a later step, before an invitation is used up.
func (s *setup) checkPrograms(ctx context.Context) error {
	var packages []string
	for _, p := range [][2]string{{"runc", cmp.Or(firstExisting(hostneeds.PackagedRunc), findProgram("runc"), findProgram("crun"))}, {"iptables", findProgram("iptables")},
		{"iproute2", findProgram("ip")}} {
		if p[1] == "" {
			packages = append(packages, p[0])
		}
	}
	cniDir, missingPlugins := cni.Find("")
	if slices.Contains(missingPlugins, "bridge") {
		packages = append(packages, "containernetworking-plugins")
	}
	switch {
	case len(packages) > 0:
		return fmt.Errorf("programs are missing: apt install %s", strings.Join(packages, " "))
	case len(missingPlugins) > 0:
		return fmt.Errorf("%s lacks the CNI plugins %s: install them there", cniDir, strings.Join(missingPlugins, ", "))
	case nomadProgram(ctx) == "":
		return errors.New("this machine needs Nomad 1.6 or later to receive tasks: the package joule-host includes it")
	}
	return nil
}
