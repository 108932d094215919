package mapper

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"
)

// same reports whether two results agree.
func (c *Check) same(ctx context.Context, a, b []byte) (bool, error) {
	switch {
	case bytes.Equal(a, b):
		return true, nil
	case len(c.Compare) > 0:
		return runCompare(ctx, c.Compare, a, b)
	}
	return c.Tolerance > 0 && equalWithin(a, b, c.Tolerance), nil
}

var number = regexp.MustCompile(`-?[0-9]+(?:\.[0-9]+)?(?:[eE][-+]?[0-9]+)?`)

// equalWithin reports whether two texts differ only in their numbers, each by at most tolerance times the larger
// one, or times 1 if that is more. Two whole numbers must be equal, since they are usually names or counts.
func equalWithin(a, b []byte, tolerance float64) bool {
	textA, textB := string(a), string(b)
	if !slices.Equal(number.Split(textA, -1), number.Split(textB, -1)) {
		return false
	}
	return slices.EqualFunc(number.FindAll(a, -1), number.FindAll(b, -1), func(a, b []byte) bool {
		x, errX := strconv.ParseFloat(string(a), 64)
		y, errY := strconv.ParseFloat(string(b), 64)
		whole := !bytes.ContainsAny(a, ".eE") && !bytes.ContainsAny(b, ".eE")
		if whole || errX != nil || errY != nil {
			return bytes.Equal(a, b)
		}
		return math.Abs(x-y) <= tolerance*max(1, math.Abs(x), math.Abs(y))
	})
}

// runCompare gives a command two files with the results. As with cmp(1), its exit code is 0 if they agree and 1 if not.
func runCompare(ctx context.Context, command []string, a, b []byte) (bool, error) {
	dir, err := os.MkdirTemp("", "joule-compare-")
	if err != nil {
		return false, err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	fileA, fileB := filepath.Join(dir, "a"), filepath.Join(dir, "b")
	if err := errors.Join(os.WriteFile(fileA, a, 0o600), os.WriteFile(fileB, b, 0o600)); err != nil {
		return false, err
	}
	cmd := exec.CommandContext(ctx, command[0], slices.Concat(command[1:], []string{fileA, fileB})...)
	cmd.WaitDelay = time.Second // a child that it leaves behind may keep the pipes open
	said, err := cmd.CombinedOutput()
	code := cmd.ProcessState.ExitCode()
	if code != 0 && code != 1 {
		return false, fmt.Errorf("--compare: must exit with 0 if the results agree and with 1 if not (got %v: %s)", err, excerpt(said))
	}
	return code == 0, nil
}
