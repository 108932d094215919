// Package exitcode defines the exit codes of a run that its task's init, the servers and the CLI share.
package exitcode

const (
	// Incomplete means that the run's input, output or files didn't arrive whole.
	Incomplete = 123
	// TimeLimit means that the run was stopped at its time limit, as in timeout(1).
	TimeLimit = 124
	// Stopped means that the run was stopped or abandoned before its command had ended.
	Stopped = 125
)
