package filetree

import (
	"fmt"
	"time"
)

const progressEvery = 10 * time.Second

// Progress tells the user how far a long transfer has got.
type Progress struct {
	Bytes int64

	what        string
	say         func(line string)
	began, said time.Time
}

// NewProgress returns one whose lines begin with what.
func NewProgress(what string, say func(line string)) *Progress {
	return &Progress{what: what, say: say, began: time.Now(), said: time.Now()}
}

// Add counts bytes that have been transferred.
func (p *Progress) Add(bytes int) {
	p.Bytes += int64(bytes)
	if time.Since(p.said) < progressEvery {
		return
	}
	p.said = time.Now()
	megabytes := float64(p.Bytes) / 1e6
	p.say(fmt.Sprintf("%s: %.0f MB so far, at %.1f MB/s", p.what, megabytes, megabytes/time.Since(p.began).Seconds()))
}

// Write is Add for an io.TeeReader.
func (p *Progress) Write(data []byte) (int, error) {
	p.Add(len(data))
	return len(data), nil
}
