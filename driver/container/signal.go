package container

import (
	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/internal/linuxnames"
)

// ParseSignal understands every name and number of Linux's signals: "SIGTERM", "term",
// "15", "SIGRTMIN+3". "" is SIGTERM.
func ParseSignal(text string) (unix.Signal, error) {
	number, err := linuxnames.ParseSignal(text)
	return unix.Signal(number), err
}
