// Command mutants plants one fault after another in the code and runs the tests
// that must notice it. It changes no file: the faulty source is laid over the
// tree for the compiler alone (go test -overlay).
package main

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

//go:embed mutants.txt
var list string

// options choose the faults to plant.
type options struct {
	root, only string
	seed       uint64
	limit      time.Duration
}

func main() {
	var o options
	flag.StringVar(&o.only, "run", "", "plant only faults whose name matches this `regexp`")
	flag.StringVar(&o.root, "root", ".", "the module's root `directory`")
	flag.Uint64Var(&o.seed, "seed", 0, "shuffle the faults with this `number`; 0 keeps their order")
	flag.DurationVar(&o.limit, "for", 0, "plant no further fault after this `time`; 0 plants all")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Stdout, o); err != nil {
		fmt.Fprintln(os.Stderr, "mutants: error:", err)
		os.Exit(1)
	}
}

// choose returns the faults in the order in which they are planted.
func (o options) choose() ([]*mutant, error) {
	wanted, err := regexp.Compile(o.only)
	if err != nil {
		return nil, fmt.Errorf("-run: %w", err)
	}
	mutants, err := parse(list)
	if err != nil {
		return nil, err
	}
	mutants = slices.DeleteFunc(mutants, func(m *mutant) bool { return !wanted.MatchString(m.name) })
	if o.seed != 0 {
		random := rand.New(rand.NewPCG(o.seed, 0))
		random.Shuffle(len(mutants), func(i, j int) { mutants[i], mutants[j] = mutants[j], mutants[i] })
	}
	return mutants, nil
}

// run plants the faults and prints what noticed each. It returns an error that
// names every fault that none of its tests noticed, or that could not be
// planted.
func run(ctx context.Context, out io.Writer, o options) error {
	mutants, err := o.choose()
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "mutants")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	var bad []error
	planted, start := 0, time.Now()
	for _, m := range mutants {
		if o.limit > 0 && time.Since(start) > o.limit {
			break
		}
		planted++
		began := time.Now()
		caught, err := m.try(ctx, o.root, dir)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			bad = append(bad, fmt.Errorf("%s: %w", m.name, err))
			caught = "NOT CAUGHT: " + firstLine(err.Error())
		}
		_, _ = fmt.Fprintf(out, "%3.0f s  %s: %s\n", time.Since(began).Seconds(), m.name, caught)
	}
	_, _ = fmt.Fprintf(out, "%d of %d faults planted, %d caught\n", planted, len(mutants), planted-len(bad))
	return errors.Join(bad...)
}

func firstLine(s string) string {
	line, _, _ := strings.Cut(s, "\n")
	return line
}

// mutant is one planted fault.
type mutant struct {
	name    string
	changes []change
	tests   [][]string // arguments of go test; one that fails is enough
}

// change replaces a text that stands once in a file; with an empty old text the
// new one goes to the file's end.
type change struct{ file, old, new string }

// try returns the test that noticed the fault.
func (m *mutant) try(ctx context.Context, root, dir string) (string, error) {
	replace := map[string]string{}
	for i, c := range m.changes {
		path, err := filepath.Abs(filepath.Join(root, c.file))
		if err != nil {
			return "", err
		}
		from := path
		if before, ok := replace[path]; ok {
			from = before
		}
		src, err := os.ReadFile(from)
		if err != nil {
			return "", err
		}
		text, err := c.apply(string(src))
		if err != nil {
			return "", err
		}
		to := filepath.Join(dir, fmt.Sprintf("%d-%s", i, filepath.Base(path)))
		if err := os.WriteFile(to, []byte(text), 0o600); err != nil {
			return "", err
		}
		replace[path] = to
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	overlayPath := filepath.Join(dir, "overlay.json")
	if err := os.WriteFile(overlayPath, overlay, 0o600); err != nil {
		return "", err
	}
	for _, args := range m.tests {
		output, err := goTest(ctx, root, "-count=1 -overlay="+overlayPath, args)
		if err == nil {
			continue
		}
		name := failed(output)
		if name == "" {
			return "", fmt.Errorf("go test %s: %w\n%s", strings.Join(args, " "), err, output)
		}
		// A test that fails anyway would seem to notice every fault.
		if test := testName.FindString(name); test != "" {
			args = append(slices.Clone(args), "-run", "^"+test+"$")
		}
		if output, err := goTest(ctx, root, "", args); err != nil {
			return "", fmt.Errorf("%s also fails without the fault\n%s", name, output)
		}
		return name, nil
	}
	return "", errors.New("every test passes")
}

// goTest returns the output of go test. The flags are added to GOFLAGS, so that
// a fault is also in the programs that a test builds.
func goTest(ctx context.Context, root, flags string, args []string) (string, error) {
	cmd := exec.CommandContext(ctx, "go", append([]string{"test", "-vet=off", "-failfast", "-timeout=300s"}, args...)...)
	cmd.Dir = root
	cmd.Env = append(os.Environ(), "GOFLAGS="+os.Getenv("GOFLAGS")+" "+flags, "SIM_TIME=40s", "SIM_SEED=1", "JOULE_TEST_SLOW=1")
	output, err := cmd.CombinedOutput()
	return string(output), err
}

// apply makes the change in a source.
func (c *change) apply(src string) (string, error) {
	if c.old == "" {
		return src + c.new, nil
	}
	if n := strings.Count(src, c.old); n != 1 {
		return "", fmt.Errorf("%s has the text to change %d times, want once:\n%s", c.file, n, c.old)
	}
	return strings.Replace(src, c.old, c.new, 1), nil
}

var (
	failLine = regexp.MustCompile(`(?m)^ *--- FAIL: (\S+)`)
	testName = regexp.MustCompile(`^(Test|Fuzz)\w+`)
)

// failed is the first test that an output of go test says has failed, the most
// particular of its subtests; "" if there is none. A timeout of go test doesn't
// count, because a busy machine can cause one without any fault.
func failed(output string) string {
	name := ""
	for _, f := range failLine.FindAllStringSubmatch(output, -1) {
		if name == "" || strings.HasPrefix(f[1], name+"/") {
			name = f[1]
		}
	}
	if strings.Contains(output, "panic: test timed out") {
		return name
	}
	if name == "" && strings.Contains(output, "panic: ") && !strings.Contains(output, "[build failed]") {
		if m := regexp.MustCompile(`(?m)^(?:=== RUN +|.*\.)(Test\w+)`).FindStringSubmatch(output); m != nil {
			return m[1] + " (panic)"
		}
		return "a panic"
	}
	return name
}

// parse reads the list: a line "= name" begins a fault; "test ..." lines are
// arguments of go test; "file ..." begins a change, whose old text follows up
// to a line "---" and whose new one up to a line "...".
func parse(text string) ([]*mutant, error) {
	var out []*mutant
	var m *mutant
	lines := strings.Split(text, "\n")
	for i := 0; i < len(lines); i++ {
		line := lines[i]
		key, value, _ := strings.Cut(line, " ")
		switch {
		case line == "" || key == "#":
		case key == "=":
			m = &mutant{name: value}
			out = append(out, m)
		case m == nil:
			return nil, fmt.Errorf("mutants.txt:%d: %q stands before the first fault", i+1, line)
		case key == "test":
			m.tests = append(m.tests, strings.Fields(value))
		case key == "file":
			c := change{file: value}
			for _, part := range []struct {
				end  string
				text *string
			}{{"---", &c.old}, {"...", &c.new}} {
				var body []string
				for i++; i < len(lines) && lines[i] != part.end; i++ {
					body = append(body, lines[i])
				}
				if i == len(lines) {
					return nil, fmt.Errorf("mutants.txt: %s: a change without %q", m.name, part.end)
				}
				*part.text = strings.Join(body, "\n")
			}
			m.changes = append(m.changes, c)
		default:
			return nil, fmt.Errorf("mutants.txt:%d: %q is no line of a fault", i+1, line)
		}
	}
	for _, m := range out {
		if len(m.changes) == 0 || len(m.tests) == 0 {
			return nil, fmt.Errorf("mutants.txt: %s: must have a change and a test", m.name)
		}
	}
	return out, nil
}
