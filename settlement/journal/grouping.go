package journal

import (
	"errors"
	"slices"
	"time"
)

// groups holds the groups by level-1 and number; nil for one that isn't built yet. It is
// copied on write.
type groups [][]*group

// extent is how many segments a group of a level has.
func extent(level int) int {
	n := 1
	for range level {
		n *= groupOf
	}
	return n
}

// at returns the group of a level that a segment is in; nil: there is none.
func (g groups) at(level, segment int) *group {
	if level > len(g) {
		return nil
	}
	if n := segment / extent(level); n < len(g[level-1]) && g[level-1][n] != nil && !g[level-1][n].damaged.Load() {
		return g[level-1][n]
	}
	return nil
}

// with returns the groups with one more.
func (g groups) with(level, number int, one *group) groups {
	out := make(groups, max(len(g), level))
	copy(out, g)
	out[level-1] = make([]*group, max(len(out[level-1]), number+1))
	if level <= len(g) {
		copy(out[level-1], g[level-1])
	}
	out[level-1][number] = one
	return out
}

// loadGroups opens the groups' files that fit the segments.
func (j *Journal) loadGroups() {
	full := len(j.segs) - 1
	for level := 1; extent(level) <= full; level++ {
		size := extent(level)
		all := make([]*group, full/size)
		for n := range all {
			members := j.segs[n*size : (n+1)*size]
			if id, ok := groupID(members); ok {
				all[n], _ = openGroup(j.fs, groupPath(members[0].path, level), id) // what is no good is made again
			}
		}
		j.groups = append(j.groups, all)
	}
}

// groupBuild names a group to build or, with runs, to add the sums of long leases to.
type groupBuild struct {
	level, number int
	runs          bool
}

// group starts to build the missing groups in the background; mu is held.
func (j *Journal) group() {
	if _, ok := j.nextGroupBuild(nil); !ok || j.grouping || j.err != nil {
		return
	}
	j.grouping = true
	j.sealing.Go(func() {
		tries := map[groupBuild]int{}
		slow := throttler{began: time.Now(), closing: j.closing}
		for {
			j.mu.Lock()
			m, ok := j.nextGroupBuild(tries)
			if !ok {
				j.grouping = false
				j.mu.Unlock()
				return
			}
			j.mu.Unlock()
			tries[m]++
			if errors.Is(j.makeGroup(m, slow.throttle), errClosing) {
				return
			}
		}
	})
}

// triesMax is how often a build is tried per sealed segment. The first failure rebuilds a
// damaged member.
const triesMax = 2

// nextGroupBuild returns a missing group whose members are all indexed on disk. Builds with
// sums take longer and come last. mu is held.
func (j *Journal) nextGroupBuild(tries map[groupBuild]int) (groupBuild, bool) {
	full := len(j.segs) - 1
	for _, runs := range []bool{false, true} {
		for level := 1; extent(level) <= full; level++ {
			for n := range full / extent(level) {
				m, g := groupBuild{level, n, runs}, j.groups.at(level, n*extent(level))
				if runs && (g == nil || g.sections[sectionRuns].keys != 0 || !j.filledSlowly(m)) || !runs && g != nil {
					continue
				}
				if tries[m] < triesMax && j.members(level, n) != nil {
					return m, true
				}
			}
		}
	}
	return groupBuild{}, false
}

// filledSlowly reports whether a group's segments took long enough to fill that rereading
// them for sums is affordable; mu is held.
func (j *Journal) filledSlowly(m groupBuild) bool {
	size := extent(m.level)
	first := m.number * size
	next := j.segs[first+size].part.begun()
	return next != never && next-j.segs[first].part.begun() >= j.patience
}

// members returns the files that a group is made of; nil: one is missing. mu is held.
func (j *Journal) members(level, number int) []*keyFile {
	out := make([]*keyFile, groupOf)
	for i := range out {
		at := (number*groupOf + i) * extent(level-1)
		if level > 1 {
			g := j.groups.at(level-1, at)
			if g == nil {
				return nil
			}
			out[i] = &g.keyFile
			continue
		}
		d, ok := j.segs[at].part.(*diskPart)
		if !ok {
			return nil
		}
		out[i] = &d.keyFile
	}
	return out
}

func (j *Journal) makeGroup(m groupBuild, throttle func() error) error {
	level, number := m.level, m.number
	size := extent(level)
	first := number * size
	j.mu.RLock()
	members, old := j.members(level, number), j.groups.at(level, first)
	segs := slices.Clone(j.segs[first : first+size])
	j.mu.RUnlock()
	id, ok := groupID(segs)
	path := groupPath(segs[0].path, level)
	if members == nil || !ok {
		return errors.New("a member has changed")
	}
	var runs *rowList
	var err error
	switch {
	case !m.runs || old == nil:
	case level == 1:
		runs, err = j.readRuns(segs, old, throttle)
	default:
		runs, err = mergeRuns(members, throttle)
	}
	if err == nil {
		err = writeIndex(j.fs, j.dir, path, func(w *pageWriter) error { return encodeGroup(w, id, members, runs, throttle) })
	}
	if err != nil {
		j.rebuildDamagedMember(level, first, members, err)
		return err
	}
	g, err := openGroup(j.fs, path, id)
	if err != nil {
		return err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.groups = j.groups.with(level, number, g)
	return nil
}

// rebuildDamagedMember rebuilds the member that err names, or marks it for a rebuild if it
// is a group.
func (j *Journal) rebuildDamagedMember(level, first int, members []*keyFile, err error) {
	var bad *indexError
	if !errors.As(err, &bad) {
		return
	}
	for i, m := range members {
		if m.path != bad.path {
			continue
		}
		at := first + i*extent(level-1)
		j.mu.RLock()
		p, groups := j.segs[at].part, j.groups
		j.mu.RUnlock()
		if level > 1 {
			if g := groups.at(level-1, at); g != nil {
				g.damaged.Store(true)
			}
			return
		}
		_ = j.rebuild(at, p) // the next read of the segment reports a failure
	}
}

// errClosing ends what is being made when the journal closes.
var errClosing = errors.New("the journal closes")

// paceSlice is how long work in the background goes on without a pause.
const paceSlice = 2 * time.Millisecond

// throttler limits background work to a quarter of the time.
type throttler struct {
	began   time.Time
	closing <-chan struct{}
}

// throttle sleeps three times as long as the caller has worked, after each paceSlice. It
// returns errClosing when the journal closes.
func (p *throttler) throttle() error {
	worked := time.Since(p.began)
	if worked < paceSlice {
		return nil
	}
	pause := time.NewTimer(3 * worked)
	defer pause.Stop()
	select {
	case <-p.closing:
		return errClosing
	case <-pause.C:
	}
	p.began = time.Now()
	return nil
}
