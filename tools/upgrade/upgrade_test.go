// Package upgrade checks that old and new servers keep the same ledger in a rolling upgrade.
package upgrade

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
	"github.com/joulecloud/joule/settlement/wire"
)

const root = "../.."

// releases are the commits from which a cluster may be upgraded, with the last kind of
// command that each knows.
var releases = map[string]ledger.CommandKind{
	"928f6b0":  ledger.KindCorrectDeposit,
	"a36814a":  ledger.KindCompactBatch,
	"3b1ef1d0": ledger.KindSetLeaseDeadline, // 0.6
	"ba43debf": ledger.KindClaimsRevision,   // 0.7
}

// Whatever a new server would propose beside a released one, both make the same block of
// it. The test takes the release's kept journal, which has every kind of command, and
// varies each field. A changed bound shows even if no value falls between the old and
// the new one, because refusals name their bounds.
func TestReleasesDecideAlike(t *testing.T) {
	if testing.Short() {
		t.Skip("compiles each release's ledger")
	}
	for commit, version := range releases {
		t.Run(commit, func(t *testing.T) {
			released := checkOut(t, commit)
			input, names := variations(t, released, version)
			then, now := replay(t, released, input), replay(t, root, input)
			if len(then) != len(names) || len(now) != len(names) {
				t.Fatalf("got %d and %d answers to %d commands", len(then), len(now), len(names))
			}
			reported := map[string]bool{}
			for i, name := range names {
				if field, _, _ := strings.Cut(name, " "); then[i] != now[i] && !reported[field] {
					reported[field] = true
					t.Errorf("%s needs a gate (ledger.Requires)\nreleased: %s\nnow:      %s", name, then[i], now[i])
				}
			}
			t.Logf("%d commands compared", len(names))
		})
	}
}

// checkOut returns a directory with a release's ledger and today's replay program.
func checkOut(t *testing.T, commit string) string {
	t.Helper()
	if exec.Command("git", "cat-file", "-e", commit).Run() != nil {
		t.Skipf("needs the history of the repository, for commit %s", commit)
	}
	dir := t.TempDir()
	archive := run(t, root, nil, "git", "archive", commit, "go.mod", "go.sum", "settlement")
	run(t, dir, archive, "tar", "-x")
	if err := os.CopyFS(filepath.Join(dir, "tools/upgrade/replay"), os.DirFS("replay")); err != nil {
		t.Fatal(err)
	}
	return dir
}

func replay(t *testing.T, module string, input []byte) []string {
	t.Helper()
	return strings.Split(strings.TrimSpace(string(run(t, module, input, "go", "run", "-trimpath", "./tools/upgrade/replay"))), "\n")
}

func run(t *testing.T, dir string, input []byte, name string, args ...string) []byte {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir, cmd.Stdin, cmd.Stderr = dir, bytes.NewReader(input), t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v", cmd, err)
	}
	return out
}

// variations returns the input of the replay program, and a name for each line of it.
func variations(t *testing.T, released string, version ledger.CommandKind) (input []byte, names []string) {
	t.Helper()
	kept, _ := filepath.Glob(filepath.Join(released, "settlement/audit/testdata/version-*"))
	varied, ordered := map[ledger.CommandKind]bool{}, map[ledger.CommandKind]bool{}
	for f, err := range journal.Scan(filepath.Join(released, fmt.Sprintf("settlement/audit/testdata/version-%d/journal", len(kept)))) {
		if err != nil {
			t.Fatal(err)
		}
		add := func(verb, name string, env ledger.Envelope) {
			input = fmt.Appendf(input, "%s %x\n", verb, wire.AppendCommandBatch(nil, &wire.CommandBatch{Time: f.Block.Time, Envelopes: []ledger.Envelope{env}}))
			names = append(names, name)
		}
		for i, env := range f.Block.Envelopes {
			name := fmt.Sprintf("%T", env.Command)
			if kind := env.Command.Kind(); f.Block.Results[i].Code == ledger.CodeOK && !varied[kind] {
				varied[kind] = true
				vary(reflect.ValueOf(env.Command), name, func(name string) {
					try := env
					if try.Key != "" {
						try.Key = fmt.Sprint("try-", len(names))
					}
					if ledger.Requires(try.Command) <= version {
						add("try", name, try)
					}
				})
			}
			// Once the journal requires signatures, some kinds occur only inside orders.
			if o, ok := env.Command.(*ledger.Order); ok && !varied[o.Command.Kind()] && !ordered[o.Command.Kind()] {
				ordered[o.Command.Kind()] = true
				vary(reflect.ValueOf(o.Command), fmt.Sprintf("%T", o.Command), func(name string) {
					key := fmt.Sprint("try-", len(names))
					if ledger.Requires(o) <= version {
						add("try", name, ledger.Envelope{Key: key, Command: ledgertest.Signed(o.Signature.Cluster, o.Signature.At, key, o.By, o.Command)})
					}
				})
			}
			add("apply", name, env)
		}
	}
	maps.Copy(varied, ordered)
	if len(varied) != int(version) {
		t.Errorf("the kept journal has %d of %d kinds of commands", len(varied), version)
	}
	return input, names
}

// vary gives each field below v other values, one at a time, and calls try for each.
func vary(v reflect.Value, path string, try func(name string)) {
	set := func(to, shown any) {
		if !v.CanSet() {
			return
		}
		was := reflect.ValueOf(v.Interface())
		v.Set(reflect.ValueOf(to).Convert(v.Type()))
		try(fmt.Sprintf("%s = %v", path, shown))
		v.Set(was)
	}
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if !v.IsNil() {
			vary(v.Elem(), path, try)
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			vary(value, path+"."+field.Name, try)
		}
	case reflect.Bool:
		set(!v.Bool(), !v.Bool())
	case reflect.String:
		for _, s := range []string{"", "é", "\xff", strings.Repeat("a", 10_000)} {
			set(s, fmt.Sprintf("%.20q", s))
		}
		for _, c := range "\x00\n !\"#$%&'()*+,-./0:;<=>?@A[\\]^_`{|}~" {
			set(v.String()+string(c), fmt.Sprintf("%q", v.String()+string(c)))
		}
	case reflect.Slice:
		for _, n := range []int{0, 1, 5000} {
			set(reflect.MakeSlice(v.Type(), n, n).Interface(), fmt.Sprint(n, " empty elements"))
		}
		fallthrough
	case reflect.Array:
		for i := 0; i < v.Len() && v.Type().Elem() != reflect.TypeFor[byte](); i++ { // not hashes and keys
			vary(v.Index(i), fmt.Sprintf("%s[%d]", path, i), try)
		}
	case reflect.Uint8: // enumerations and flags
		for n := range 256 {
			set(n, n)
		}
	default:
		for _, n := range []int64{0, 1, 2, 3, 4, 101, 1e3, 1e6, 1e9, 1e12, 1e15, math.MaxInt64, math.MinInt64, -1} {
			set(n, n)
		}
	}
}
