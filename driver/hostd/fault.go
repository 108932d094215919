package hostd

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/gohcl"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/settlement/textfile"
)

// Fault is one thing that is wrong with a configuration.
type Fault struct {
	Field   string // as in the file: "servers[1]"; "" where the file isn't HCL
	Problem string // with the value
	Advice  string // what to do about it; "": correct the file
}

// Error implements error.
func (f Fault) Error() string {
	if f.Advice == "" {
		return f.Problem
	}
	return f.Problem + ": " + f.Advice
}

// Faults is everything that is wrong with a configuration.
type Faults []Fault

// Error implements error: one line for each fault, up to textfile.FaultsMax.
func (f Faults) Error() string {
	var lines []string
	for _, fault := range f[:min(len(f), textfile.FaultsMax)] {
		line := fault.Error()
		if fault.Field != "" {
			line = fault.Field + ": " + line
		}
		lines = append(lines, line)
	}
	if more := len(f) - len(lines); more > 0 {
		lines = append(lines, textfile.More(more))
	}
	return strings.Join(lines, "\n")
}

// err is nil where there is no fault.
func (f Faults) err() error {
	if len(f) == 0 {
		return nil
	}
	return f
}

// add appends "field: problem".
func (f *Faults) add(format string, args ...any) {
	field, problem, _ := strings.Cut(fmt.Sprintf(format, args...), ": ")
	*f = append(*f, Fault{Field: field, Problem: problem})
}

// merge appends those whose field has none yet: a value of the wrong type is
// missing, too, and one fault says more than two.
func (f *Faults) merge(more Faults) {
	have := map[string]bool{}
	for _, fault := range *f {
		have[fault.Field] = true
	}
	for _, fault := range more {
		if name, _, _ := strings.Cut(fault.Field, "["); !have[name] && !have[fault.Field] {
			*f = append(*f, fault)
		}
	}
}

// unsupported is how package hcl sums up a key that isn't expected.
const unsupported = "Unsupported argument"

// decodeHCL reads a file of attributes into the struct into, as far as it can;
// parsed says that it is HCL. The faults name attribute, place and value.
func decodeHCL(path string, src []byte, into any) (faults Faults, parsed bool) {
	f, diags := hclsyntax.ParseConfig(src, filepath.Base(path), hcl.InitialPos)
	if diags.HasErrors() {
		for _, d := range diags {
			faults = append(faults, Fault{Problem: fmt.Sprintf("%s: %s", place(d.Subject), words(d))})
		}
		return faults, false
	}
	body := f.Body.(*hclsyntax.Body)                                                 // hclsyntax makes no other
	attributes, blocks := map[int]*hclsyntax.Attribute{}, map[int]*hclsyntax.Block{} // by line
	for _, attr := range body.Attributes {
		attributes[attr.SrcRange.Start.Line] = attr
	}
	for _, block := range body.Blocks {
		blocks[block.TypeRange.Start.Line] = block
	}
	for _, d := range gohcl.DecodeBody(body, nil, into) {
		fault := Fault{Problem: fmt.Sprintf("%s: %s", place(d.Subject), words(d))}
		if d.Summary == unsupported && d.Subject != nil {
			fault.Problem += misplacedKeyHint(string(d.Subject.SliceBytes(src)))
		}
		if d.Subject != nil {
			if attr := attributes[d.Subject.Start.Line]; attr != nil {
				fault.Field = attr.Name
				if value := attr.Expr.Range(); d.Summary != unsupported {
					fault.Problem += fmt.Sprintf(" (got %.200s)", value.SliceBytes(src))
				}
			}
			if block := blocks[d.Subject.Start.Line]; block != nil {
				fault.Field = block.Type
			}
		}
		faults = append(faults, fault)
	}
	return faults, true
}

func place(r *hcl.Range) string {
	if r == nil {
		return "somewhere"
	}
	return fmt.Sprintf("%s:%d", r.Filename, r.Start.Line)
}

// words are a diagnostic's that say something.
func words(d *hcl.Diagnostic) string {
	if d.Detail == "" {
		return d.Summary
	}
	return strings.ReplaceAll(strings.TrimSuffix(strings.TrimPrefix(d.Detail, "Unsuitable value: "), "."), "\n", " ")
}

// CheckFiles reports every fault of what a valid configuration points to. It
// changes nothing.
func (c *Config) CheckFiles() error {
	var faults Faults
	if info, err := os.Stat(c.DataDir); err == nil && !info.IsDir() {
		faults.add("data_dir: is no directory (got %q)", c.DataDir)
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) { // hostd makes it
		faults.add("data_dir: %v", err)
	}
	if c.CAFile != "" {
		pem, err := textfile.Read(c.CAFile)
		if err != nil {
			faults.add("ca_file: %v", err)
		} else if !x509.NewCertPool().AppendCertsFromPEM(pem) {
			faults.add("ca_file: holds no PEM certificate (got %q)", c.CAFile)
		}
	}
	if c.Shim != "" {
		if _, err := exec.LookPath(c.Shim); err != nil {
			faults.add("shim: %v (got %q)", errors.Unwrap(err), c.Shim)
		}
	}
	if _, err := readKey(filepath.Join(c.DataDir, KeyFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		faults.add("data_dir: %v", err)
	}
	if dir := filepath.Dir(c.Socket); dir != c.DataDir {
		if info, err := os.Stat(dir); err != nil {
			faults.add("socket: its directory: %v", err)
		} else if !info.IsDir() {
			faults.add("socket: its directory is none (got %q)", c.Socket)
		}
	}
	if _, err := c.Sell.Reserved(); err != nil && (c.Sell.Cores > 0 || c.Sell.MemoryMiB > 0) {
		faults.add("%v", err)
	}
	for _, f := range (&Health{}).Examine(c) {
		if f.Field == authFileField {
			faults = append(faults, f)
		}
	}
	return faults.err()
}

// CheckMachine reports what is broken on this machine though its configuration is
// right. What it takes time to find out a hostd that runs is asked for.
func (c *Config) CheckMachine(ctx context.Context) error {
	faults := slices.DeleteFunc((&Health{}).Examine(c), func(f Fault) bool { return f.Field == authFileField })
	if fault := c.noRuntime(ctx); fault != nil {
		faults = append(faults, *fault)
	}
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	info, err := hostapi.NewClient(c.Socket).Host(ctx)
	if err != nil {
		return faults.err() // none runs, or it is busy: that is no fault of these
	}
	if off := info.ClockFault; off != "" {
		faults = append(faults, Fault{Field: "clock", Problem: off})
	}
	if info.GPU != nil {
		for _, p := range info.GPU.Problems {
			if !slices.ContainsFunc(faults, func(f Fault) bool { return strings.Contains(p, f.Problem) }) {
				faults = append(faults, Fault{Field: "gpu", Problem: p})
			}
		}
	}
	return faults.err()
}

// noRuntime is a fault where no task could run, since none of the runtimes is here.
func (c *Config) noRuntime(ctx context.Context) *Fault {
	why := make([]string, 0, len(c.Runtimes))
	for _, name := range c.Runtimes {
		f := oci.FindRuntime(ctx, name, nil)
		if f.Err == nil {
			return nil
		}
		why = append(why, fmt.Sprintf("%s: %v", name, f.Err))
	}
	return &Fault{Field: "runtimes", Problem: "none works here: " + strings.Join(why, "; "), Advice: "install one, such as runc, or correct the list"}
}

// askWait bounds the question to a hostd that runs.
const askWait = 2 * time.Second
