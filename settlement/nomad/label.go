package nomad

import "strings"

// labelSeparator stands between a label and the rest of a job's name. The label is in the name
// because that is what the ledger keeps of a job.
const labelSeparator = "/run-"

// LabelledJob names the job of a run that has a label.
func LabelledJob(label, run string) string { return label + labelSeparator + run }

// LabelOf returns the label of a run's job, or "".
func LabelOf(job string) string {
	label, _, ok := strings.Cut(job, labelSeparator)
	if !ok {
		return ""
	}
	return label
}

// HasLabel reports whether a job is a run with this label.
func HasLabel(job, label string) bool { return strings.HasPrefix(job, label+labelSeparator) }
