package cgroup

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Cores lists the cores that the processes of the cgroup directory dir can use,
// as the kernel does: "0-2,5".
func Cores(dir string) (string, error) {
	b, err := os.ReadFile(filepath.Join(dir, "cpuset.cpus.effective"))
	if errors.Is(err, os.ErrNotExist) {
		b, err = os.ReadFile(filepath.Join(dir, "cpuset.effective_cpus")) // v1's name
	}
	if err != nil {
		return "", fmt.Errorf("read a cgroup's cores: %w", err)
	}
	return string(bytes.TrimSpace(b)), nil
}

// cpuset is the hierarchy that holds groups to cores; "": there is none. On a
// hybrid host runtimes use v1's alone.
func (h *Host) cpuset() string {
	if dir, ok := h.v1["cpuset"]; ok || h.Mode != V2 {
		return dir
	}
	if slices.Contains(h.Controllers(), "cpuset") {
		return h.unified
	}
	return ""
}

// CheckCores says whether a group can be held to the cores: nil, or why not.
func (h *Host) CheckCores(cores string) error {
	want, err := ParseCores(cores)
	if err != nil {
		return err
	}
	top := h.cpuset()
	if top == "" {
		return errors.New("this host can't hold a task to its cores: it has no cpuset controller")
	}
	has, err := Cores(top)
	if err != nil {
		return err
	}
	there, err := ParseCores(has)
	if err != nil {
		return err
	}
	for _, c := range want {
		if !slices.Contains(there, c) {
			return fmt.Errorf("this host has no core %d, it has %s (got %q)", c, has, cores)
		}
	}
	return nil
}

// coresMax bounds a core's number: the kernel has fewer.
const coresMax = 1 << 16

// ParseCores reads a list of cores such as "0-2,5".
func ParseCores(list string) ([]int, error) {
	var out []int
	for part := range strings.SplitSeq(list, ",") {
		from, to, isRange := strings.Cut(part, "-")
		if !isRange {
			to = from
		}
		first, err1 := strconv.ParseUint(from, 10, 32)
		last, err2 := strconv.ParseUint(to, 10, 32)
		if err1 != nil || err2 != nil || first > last || last >= coresMax {
			return nil, fmt.Errorf("must be a list of cores such as \"0-2,5\" (got %q)", list)
		}
		for c := first; c <= last; c++ {
			out = append(out, int(c))
		}
	}
	return out, nil
}

// FormatCores writes a list that ParseCores, the kernel and Nomad read.
func FormatCores(cores []int) string {
	var parts []string
	for _, c := range slices.Sorted(slices.Values(cores)) {
		parts = append(parts, strconv.Itoa(c))
	}
	return strings.Join(parts, ",")
}

// SetCores holds the group's processes to the cores, from now on.
func (g *Group) SetCores(cores string) error {
	if err := g.host.openCores(); err != nil {
		return err
	}
	if err := write(g.controller("cpuset"), "cpuset.cpus", cores); err != nil {
		return fmt.Errorf("hold %q to cores %s: %w", g.id, cores, err)
	}
	return nil
}

// openCores gives the parent of all groups every core of the host. On v1 it keeps
// those of the moment that it was made at, and no group can have others; on v2 it
// has them all by itself.
func (h *Host) openCores() error {
	top, ok := h.v1["cpuset"]
	if !ok {
		return nil
	}
	parent := filepath.Join(top, Parent)
	if err := makeDir(parent); err != nil {
		return err
	}
	return copyCores(top, parent)
}

// copyCores gives a v1 group the cores and memory of another, which it has none of
// when it is made: no process could be in it.
func copyCores(from, to string) error {
	for _, file := range []string{"cpuset.mems", "cpuset.cpus"} {
		all, err := os.ReadFile(filepath.Join(from, file))
		if err != nil {
			return fmt.Errorf("read a cgroup's cores: %w", err)
		}
		if has, err := os.ReadFile(filepath.Join(to, file)); err == nil && bytes.Equal(has, all) {
			continue
		}
		if err := write(to, file, string(bytes.TrimSpace(all))); err != nil {
			return fmt.Errorf("give a cgroup its cores: %w", err)
		}
	}
	return nil
}
