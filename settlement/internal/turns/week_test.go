package turns

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const week = 7 * 24 * time.Hour

// arrival is a team's submission of one or more runs.
type arrival struct {
	after time.Duration
	team  string
	gpus  int
	takes []time.Duration
}

// arrivals returns a week of five teams, who work from 9 to 19 o'clock on weekdays.
func arrivals(seed uint64, sweeps int) (all []arrival) {
	random := rand.New(rand.NewPCG(seed, 106))
	between := func(least, most time.Duration) time.Duration {
		return least + time.Duration(random.Int64N(int64(most-least)))
	}
	add := func(count, gpus, runs int, least, most time.Duration) {
		for range count {
			a := arrival{after: time.Duration(random.IntN(5))*24*time.Hour + between(9*time.Hour, 19*time.Hour), team: fmt.Sprint("team-", random.IntN(5)), gpus: gpus}
			for range runs {
				a.takes = append(a.takes, between(least, most))
			}
			all = append(all, a)
		}
	}
	add(sweeps, 1, 100, 20*time.Minute, 90*time.Minute) // sweeps
	add(300, 1, 1, 2*time.Minute, 30*time.Minute)       // short runs
	add(20, 4, 1, 2*time.Hour, 10*time.Hour)            // runs of four cards
	slices.SortFunc(all, func(a, b arrival) int { return cmp.Compare(a.after, b.after) })
	return all
}

// figures describe simulated weeks.
type figures struct {
	idleTeams, fourCards []time.Duration // waits
	busy                 time.Duration   // of all cards, within the weeks
}

func p95(waits []time.Duration) time.Duration {
	slices.Sort(waits)
	return waits[len(waits)*95/100].Round(time.Minute)
}

// simulate goes on after the week until every run has ended, so that a run that starves counts with its whole wait.
func (f *figures) simulate(arrivals []arrival, schedule func(*lab)) {
	l := newLab(4)
	var all []*task
	for _, a := range arrivals {
		for l.passUntil(monday.Add(a.after)) {
			schedule(l)
		}
		isOwn := func(t *task) bool { return t.Namespace == a.team }
		isIdle := !slices.ContainsFunc(l.running, isOwn)
		for i, takes := range a.takes {
			t := l.submit(a.team, fmt.Sprint(len(all)), a.gpus, takes)
			t.wasIdle = isIdle && i == 0
			all = append(all, t)
		}
		schedule(l)
	}
	for l.passUntil(monday.Add(100 * week)) {
		schedule(l)
	}
	for _, t := range all {
		if t.started.IsZero() {
			panic("run " + t.ID + " has never started")
		}
		wait := t.started.Sub(t.Submitted)
		if t.wasIdle {
			f.idleTeams = append(f.idleTeams, wait)
		}
		if t.Demand.GPUs == 4 {
			f.fourCards = append(f.fourCards, wait)
		}
		f.busy += time.Duration(t.Demand.GPUs) * max(min(t.takes, monday.Add(week).Sub(t.started)), 0)
	}
}

func TestR8_ALabsWeek(t *testing.T) {
	for _, sweeps := range []int{10, 20} { // they ask for about 55 and 90 % of the cards' time
		t.Run(fmt.Sprint(sweeps, " sweeps"), func(t *testing.T) { compareWeeks(t, sweeps) })
	}
}

func compareWeeks(t *testing.T, sweeps int) {
	const weeks = 3
	var ours, baseline figures
	for seed := range uint64(weeks) {
		ours.simulate(arrivals(seed, sweeps), func(l *lab) { l.takeTurns() })
		baseline.simulate(arrivals(seed, sweeps), (*lab).serveFirstComers)
	}
	for name, f := range map[string]*figures{"taking turns": &ours, "first come, first served": &baseline} {
		t.Logf("%s: p95 wait of a team without a card %v (%d times), of a run of four cards %v; the cards are busy for %.1f %% of the week",
			name, p95(f.idleTeams), len(f.idleTeams), p95(f.fourCards), 100*f.busy.Hours()/(16*weeks*week.Hours()))
	}
	if p95(ours.idleTeams) > p95(baseline.idleTeams)/10 {
		t.Error("a team without a card waits more than a tenth as long as before")
	}
	if ours.busy.Hours() < 0.95*baseline.busy.Hours() {
		t.Error("the cards are busy for less than 0.95 of their time before")
	}
}
