package tasklogs

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/joulecloud/joule/driver/machine"
)

const (
	// stallAfter is how long a collector may read nothing before it counts as absent.
	stallAfter = 2 * time.Second
	// returnWithin is how long each later output waits for a new collector.
	returnWithin = 10 * time.Millisecond
	// appendedMax is what one stream may append to its log file during one absence. It is Nomad's default max_file_size.
	appendedMax = 10 << 20
	// tailMax is how much of the output beyond that is held for the task's end, since it often explains a failure.
	tailMax = 64 << 10
)

// collector writes to the FIFO of Nomad's log collector. A collector that has seen the end of an earlier
// stream keeps the FIFO open without reading, so only a lack of progress shows that there is none.
type collector struct {
	fifo     *os.File
	file     logFile
	patience time.Duration // see stallAfter
	drop     func(bytes int)

	unread   int       // what the FIFO holds, unless somebody has read since the last check
	since    time.Time // of the last progress, or when the FIFO was last empty
	absent   bool
	appended int    // during this absence
	tail     []byte // the last output beyond appendedMax
}

// write waits as long as the collector makes progress.
func (c *collector) write(output []byte) {
	for len(output) > 0 {
		c.check()
		_ = c.fifo.SetWriteDeadline(c.deadline()) // pipes support deadlines
		n, err := c.fifo.Write(output)
		c.unread += n
		output = output[n:]
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			c.drop(len(output))
			return
		}
	}
}

func (c *collector) deadline() time.Time {
	if c.absent {
		return c.since.Add(returnWithin)
	}
	return c.since.Add(c.patience)
}

// check notes the collector's progress, and empties the FIFO if it is overdue. It returns when to check
// again, or the zero time if the FIFO is empty.
func (c *collector) check() time.Time {
	unread := waitingBytes(c.fifo)
	if unread < c.unread {
		c.since, c.absent, c.appended = time.Now(), false, 0
		c.trimTail(0) // the log has later output by now
	}
	if c.since.IsZero() { // the FIFO may hold an earlier start's output
		c.since = time.Now()
	}
	c.unread = unread
	if unread > 0 && time.Now().Before(c.deadline()) {
		return c.deadline()
	}
	if unread > 0 {
		c.takeOver()
	}
	c.since = time.Now()
	return time.Time{}
}

// takeOver moves the FIFO's content to the log file, or beyond the limit to the tail.
func (c *collector) takeOver() {
	output := readWaiting(c.fifo)
	c.unread, c.absent = 0, true
	c.appended += len(output)
	if c.appended <= appendedMax {
		c.appendToFile(output)
		return
	}
	c.tail = append(c.tail, output...)
	c.trimTail(tailMax)
}

func (c *collector) trimTail(keep int) {
	if excess := len(c.tail) - keep; excess > 0 {
		c.drop(excess)
		c.tail = c.tail[excess:]
	}
}

func (c *collector) appendToFile(output []byte) {
	if len(output) == 0 {
		return
	}
	if written := c.file.append(output); written < len(output) {
		c.drop(len(output) - written)
	}
}

// finish writes the last output, and waits until the FIFO is empty. Closing it earlier would lose its content.
func (c *collector) finish(output []byte) {
	c.write(output)
	for !c.check().IsZero() {
		machine.Sleep(context.Background(), time.Millisecond)
	}
	c.appendToFile(c.tail)
	_ = c.fifo.Close() // it has no buffer
}
