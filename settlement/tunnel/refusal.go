package tunnel

import (
	"fmt"
	"io"
	"strings"
	"unicode"
)

// Reason says why a connection or a stream is refused. Numbers are append-only; one that
// is not known here comes from a newer version and is a refusal all the same.
type Reason byte

const (
	accepted Reason = iota // no refusal

	UnknownHost  // a gateway's: no enrolled host has this key, as far as it knows
	TooMany      // connections of one host, or streams of one connection
	BadHeader    // a stream's header is cut off, too long or makes no sense
	NotHolder    // the lease has no slot under this epoch, or no longer
	NoService    // no such lease here, or its task has no service
	NotRunning   // the task hasn't started, is frozen, or has ended
	NoListener   // nothing listens on the service's port
	ShuttingDown // of the end that says so
	NotAllowed   // the caller may not reach the service
)

var reasons = [...]string{UnknownHost: "unknown host", TooMany: "too many at once", BadHeader: "bad header", NotHolder: "not the slot's holder",
	NoService: "no such service", NotRunning: "task doesn't run", NoListener: "nothing listens on the service's port", ShuttingDown: "shutting down",
	NotAllowed: "not allowed"}

func (r Reason) String() string {
	if int(r) < len(reasons) && reasons[r] != "" {
		return reasons[r]
	}
	return fmt.Sprintf("refused for reason %d", byte(r))
}

// Refused is returned when the other end answered and said no. The task has heard nothing.
type Refused struct {
	Reason  Reason
	Message string // in plain words; may be empty
}

func (r *Refused) Error() string {
	if r.Message == "" {
		return r.Reason.String()
	}
	return r.Reason.String() + ": " + r.Message
}

// messageMax is what the length of a message, one byte, can say.
const messageMax = 255

// writeAnswer writes a zero byte to accept, or a reason, a length and a message to refuse.
func writeAnswer(w io.Writer, r Reason, message string) error {
	b := []byte{byte(r)}
	if r != accepted {
		message = message[:min(len(message), messageMax)]
		b = append(append(b, byte(len(message))), message...)
	}
	_, err := w.Write(b)
	return err
}

// readAnswer returns *Refused where the other end said no.
func readAnswer(r io.Reader) error {
	var b [messageMax]byte
	if _, err := io.ReadFull(r, b[:1]); err != nil {
		return err
	}
	reason := Reason(b[0])
	if reason == accepted {
		return nil
	}
	if _, err := io.ReadFull(r, b[:1]); err != nil {
		return &Refused{Reason: reason}
	}
	n, _ := io.ReadFull(r, b[:b[0]])
	return &Refused{Reason: reason, Message: printable(string(b[:n]))}
}

// printable makes a stranger's text fit for a log.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		if r == unicode.ReplacementChar || !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, s)
}
