package gpukit

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// Verdict is the result of a comparison.
type Verdict string

// The verdicts.
const (
	OK      Verdict = "ok"
	Differs Verdict = "differs"
	Unknown Verdict = "not known"
)

// Check is one comparison.
type Check struct {
	What      string  `json:"what"`
	GPU       string  `json:"gpu,omitempty"`       // its UUID, shortened
	Ours      string  `json:"ours"`                // what the driver measures
	Theirs    string  `json:"theirs"`              // the reference value
	By        string  `json:"by"`                  // the source of the reference value
	Tolerance string  `json:"tolerance,omitempty"` // "": they must be equal
	Verdict   Verdict `json:"verdict"`
	Note      string  `json:"note,omitempty"` // why it isn't known, what to do
}

// Machine describes the machine without identifying its owner.
type Machine struct {
	Kernel      string `json:"kernel"`
	Arch        string `json:"arch"`
	Libc        string `json:"libc"`
	LibcNeeded  string `json:"libc_needed"` // by the kit's programs
	Driver      string `json:"driver,omitempty"`
	Root        bool   `json:"root"`
	CPUs        int    `json:"cpus"`
	Persistence string `json:"persistence_mode,omitempty"`
}

// Report is the outcome of a run.
type Report struct {
	Release string  `json:"release"`
	Machine Machine `json:"machine"`
	Load    string  `json:"load"` // what kept a GPU busy, or why nothing did
	// Fault is why the run failed.
	Fault  string  `json:"fault,omitempty"`
	Checks []Check `json:"checks"`
}

// Exit codes of a run.
const (
	ExitAgree   = 0
	ExitDiffer  = 1
	ExitNothing = 2 // it could not run, or nothing could be compared
)

// ExitCode returns the exit code for the run's verdicts.
func (r *Report) ExitCode() int {
	compared := false
	for _, c := range r.Checks {
		if c.Verdict == Differs {
			return ExitDiffer
		}
		compared = compared || c.Verdict == OK
	}
	if r.Fault != "" || !compared {
		return ExitNothing
	}
	return ExitAgree
}

func (r *Report) add(checks ...Check) { r.Checks = append(r.Checks, checks...) }

var longUUID = regexp.MustCompile(`\b((?:GPU|MIG)-[0-9a-fA-F]{8})-[0-9a-fA-F-]+(?:/[0-9]+/[0-9]+)?`)

// homes are directories that are named after people.
var homes = regexp.MustCompile(`/home/[^/\s"']+`)

// shortenUUIDs truncates the UUIDs in a text, since each identifies one piece of hardware.
func shortenUUIDs(s string) string { return longUUID.ReplaceAllString(s, "$1…") }

// anonymize removes full UUIDs and the names of home directories from the report, since
// they identify the machine's owner.
func (r *Report) anonymize() {
	home, _ := os.UserHomeDir() // without one there is nothing to take out
	clean := func(s *string) {
		if home != "" && home != "/" {
			*s = strings.ReplaceAll(*s, filepath.Clean(home), "~")
		}
		*s = shortenUUIDs(homes.ReplaceAllString(*s, "~"))
	}
	clean(&r.Load)
	clean(&r.Fault)
	for i := range r.Checks {
		c := &r.Checks[i]
		for _, s := range []*string{&c.GPU, &c.Ours, &c.Theirs, &c.Note} {
			clean(s)
		}
	}
}

// Text writes the report for people.
func (r *Report) Text(w io.Writer) error {
	var b strings.Builder
	m := r.Machine
	fmt.Fprintf(&b, "Joule GPU kit %s\nkernel %s %s, %s (the kit needs %s), NVIDIA driver %s, %d CPUs, %s\nload: %s\n",
		r.Release, m.Kernel, m.Arch, orUnknown(m.Libc), orUnknown(m.LibcNeeded), orUnknown(m.Driver), m.CPUs, user(m.Root), r.Load)
	count := map[Verdict]int{}
	gpu := "-"
	for _, c := range r.Checks {
		count[c.Verdict]++
		if c.GPU != gpu {
			gpu = c.GPU
			b.WriteString("\n" + gpu)
			if gpu != "" {
				b.WriteString("\n")
			}
		}
		fmt.Fprintf(&b, "%-10s %s: %s", c.Verdict, c.What, orUnknown(c.Ours))
		if c.By != "" {
			fmt.Fprintf(&b, "; %s: %s", c.By, orUnknown(c.Theirs))
		}
		if c.Tolerance != "" {
			fmt.Fprintf(&b, " (%s)", c.Tolerance)
		}
		b.WriteString("\n")
		if c.Note != "" {
			fmt.Fprintf(&b, "%10s %s\n", "", strings.ReplaceAll(c.Note, "\n", "\n           "))
		}
	}
	fmt.Fprintf(&b, "\n%d ok, %d differ, %d not known\n", count[OK], count[Differs], count[Unknown])
	if r.Fault != "" {
		fmt.Fprintf(&b, "It could not run: %s\n", r.Fault)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

func orUnknown(s string) string {
	if s == "" {
		return string(Unknown)
	}
	return s
}

func user(root bool) string {
	if root {
		return "as root"
	}
	return "as an ordinary user"
}

// Write puts report.txt and report.json into a directory.
func (r *Report) Write(dir string) error {
	var text strings.Builder
	if err := r.Text(&text); err != nil {
		return err
	}
	data, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "report.txt"), []byte(text.String()), 0o644); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "report.json"), append(data, '\n'), 0o644)
}
