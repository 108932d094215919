package servertorture

import (
	"context"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// A default read sees every command that was acknowledged before it, except that a leader that has
// been replaced may still answer without its successors' commands. So what a default read may miss
// follows from the servers' Raft terms, whatever the faults and however slow the machine.

// reign is a Raft term, in the time of load.clock. After from, no leader of an earlier term answered.
// Until until, no later term had a leader.
type reign struct {
	term        uint64
	from, until int64
}

type reigns []reign

// note takes the servers' terms, which were read between asked and answered. 0 is no answer.
func (r *reigns) note(terms []uint64, asked, answered int64) {
	in := map[uint64]int{}
	for _, term := range terms {
		in[term]++
	}
	last := len(*r) - 1
	switch {
	case last >= 0 && 2*in[(*r)[last].term] > len(terms):
		(*r)[last].until = asked
	case terms[0] != 0 && in[terms[0]] == len(terms):
		*r = append(*r, reign{term: terms[0], from: answered, until: asked})
	}
}

// earliest returns how old a state a default read may see that was called at a time.
func (r reigns) earliest(call int64) int64 {
	for _, reign := range slices.Backward(r) {
		if reign.from <= call {
			return min(call, reign.until)
		}
	}
	return 0
}

// check checks an account's history. stale counts the default reads that missed a command, and were allowed to.
func (r reigns) check(history []porcupine.Operation) (result porcupine.CheckResult, stale int) {
	const hangGuard = 20 * time.Second
	result = porcupine.CheckOperationsTimeout(model, history, hangGuard)
	if result != porcupine.Illegal {
		return result, 0
	}
	var strict, doubtful []porcupine.Operation
	for _, op := range history {
		if op.Input.(input).kind == 'l' && r.earliest(op.Call) < op.Call {
			doubtful = append(doubtful, op)
		} else {
			strict = append(strict, op)
		}
	}
	result = porcupine.CheckOperationsTimeout(model, strict, hangGuard)
	// One at a time: so many long reads at once would take the search forever.
	for _, op := range doubtful {
		if result != porcupine.Ok {
			break
		}
		if porcupine.CheckOperationsTimeout(model, append(strict, op), hangGuard) == porcupine.Ok {
			continue
		}
		stale++
		op.Call = r.earliest(op.Call)
		result = porcupine.CheckOperationsTimeout(model, append(strict, op), hangGuard)
	}
	return result, stale
}

// noteTerms asks the servers for their Raft terms.
func (l *load) noteTerms(ctx context.Context, servers []*http.Client) {
	asked, terms := l.clock.Add(1), make([]uint64, len(servers))
	var wg sync.WaitGroup
	for i, server := range servers {
		wg.Go(func() { terms[i] = raftTerm(ctx, server) })
	}
	wg.Wait()
	l.reigns.note(terms, asked, l.clock.Add(1))
}

var termMetric = regexp.MustCompile(`(?m)^joule_\w*raft_term (\d+)$`)

// raftTerm returns 0 if the server doesn't answer soon.
func raftTerm(ctx context.Context, server *http.Client) uint64 {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+apiAddr+"/metrics", nil)
	if err != nil {
		return 0
	}
	resp, err := server.Do(req)
	if err != nil {
		return 0
	}
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(resp.Body)
	match := termMetric.FindSubmatch(text)
	if err != nil || match == nil {
		return 0
	}
	term, _ := strconv.ParseUint(string(match[1]), 10, 64)
	return term
}
