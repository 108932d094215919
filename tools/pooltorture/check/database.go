package check

import (
	"maps"
	"slices"
	"time"
)

// Database is what PostgreSQL's clients saw. Each writer committed the numbers from 1 on.
type Database struct {
	Acknowledged map[string]int   `json:"acknowledged"` // the last number, by writer
	Stored       map[string][]int `json:"stored"`       // in the end, in order
	Primaries    []Primary        `json:"primaries"`
}

// Primary is the time in which a server answered as a primary, in Unix µs.
type Primary struct {
	Host  string `json:"host"`
	From  int64  `json:"from_us"`
	Until int64  `json:"until_us"`
}

// checkDatabase reports acknowledged commits that are gone, and primaries that overlap.
func (c *checker) checkDatabase() {
	d := c.Database
	if d == nil {
		return
	}
	for _, writer := range slices.Sorted(maps.Keys(d.Acknowledged)) {
		last := d.Acknowledged[writer]
		c.res.Commits += last
		for n := 1; n <= last; n++ {
			if _, ok := slices.BinarySearch(d.Stored[writer], n); !ok {
				c.report(CommitLost, c.Until, "%s was told of %d commits, and the database lacks number %d", writer, last, n)
				break
			}
		}
	}
	c.res.Primaries = len(d.Primaries)
	for i, a := range d.Primaries {
		for _, b := range d.Primaries[:i] {
			if from, until := max(a.From, b.From), min(a.Until, b.Until); from <= until {
				c.report(TwoPrimaries, time.Duration(from)*time.Microsecond-c.Ahead, "on %s and %s, for %d µs", b.Host, a.Host, until-from)
			}
		}
	}
}
