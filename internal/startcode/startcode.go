// Package startcode says why a task didn't start, in a form that programs can act on. Nomad passes a
// driver's error on only as text, so the driver appends the code to it: "… (code: cannot_pay)".
package startcode

import (
	"fmt"
	"regexp"
	"strings"
)

// Code is the cause of a failed start.
type Code string

// The codes. A reader treats one that it doesn't know like Other.
const (
	CannotPay    Code = "cannot_pay"      // the customer's money or the job's budget doesn't allow a lease
	AboveCap     Code = "above_price_cap" // the host's price is above the job's cap or max_price
	EndedUnready Code = "ended_unready"   // the program ran, but ended before it was ready
	Interrupted  Code = "interrupted"     // the task ran until its host restarted, or its shim died
	NoClient     Code = "no_client"       // an attached `joule run` was away, so the task ended without starting its command
	Finished     Code = "finished"        // the task was stopped after its command had ended, and has delivered its files all the same
	Idle         Code = "idle"            // the task ran until it had been idle for its run's --stop-idle
	Unsuited     Code = "unsuited"        // the image needs a newer driver, or another architecture
	GPUWithheld  Code = "gpu_withheld"    // the card that Nomad has assigned is no longer for sale, so the task didn't start
	GPULost      Code = "gpu_lost"        // the task ran until one of its cards vanished
	GPUCrashed   Code = "gpu_crashed"     // the task ran until one of its cards had a fatal error, which a program can provoke
	BadJob       Code = "bad_job"         // the registry has no such image, or the command can't be executed
	HostFailed   Code = "host_failed"     // the host can't write its own files, or make the task's network
	Other        Code = "start_failed"
)

// OwnersStop is the message of a task that its host has stopped for a pause or a shutdown. Released hosts send
// it without a code, so its words must not change.
const OwnersStop = "stopped: the host's owner needs the machine"

// Wrap appends a code to an error.
func Wrap(err error, code Code) error { return fmt.Errorf("%w (code: %s)", err, code) }

// noNetwork begins the message of Nomad's client, which has no codes, when a network plugin has failed.
const noNetwork = `failed to setup alloc: pre-run hook "network" failed`

var suffix = regexp.MustCompile(` \(code: ([a-z_]+)\)$`)

// Parse splits the message of a task event into its code, and its text for people.
func Parse(message string) (code Code, text string) {
	if strings.HasPrefix(message, noNetwork) {
		return HostFailed, message
	}
	text = message
	if _, inner, wrapped := strings.Cut(text, " desc = "); wrapped { // by gRPC
		text = inner
	}
	match := suffix.FindStringSubmatch(text)
	if match == nil {
		return ofOlderHost(text), text
	}
	return Code(match[1]), strings.TrimSuffix(text, match[0])
}

// Of returns the code in the message of a task event.
func Of(message string) Code {
	code, _ := Parse(message)
	return code
}

// Text returns the message of a task event as people should see it.
func Text(message string) string {
	_, text := Parse(message)
	return text
}

// olderWords are the words by which the failures of hosts up to release 0.4 are known. Those hosts send no code.
var olderWords = []struct {
	words string
	code  Code
}{
	{" before it was ready", EndedUnready},
	{" left of its budget of ", CannotPay},
	{"slice of this task needs", CannotPay},
	{`" owes `, CannotPay},
	{"the job's price cap", AboveCap},
	{"the job's max_price", AboveCap},
}

func ofOlderHost(text string) Code {
	for _, older := range olderWords {
		if strings.Contains(text, older.words) {
			return older.code
		}
	}
	return Other
}
