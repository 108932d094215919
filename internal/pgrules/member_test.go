package pgrules

import (
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/dbstatus"
)

var (
	testDisk = Disk{Size: 500 * MiB, HostLimit: 50 << 30}

	connected    = Answer{Version: 15, Flushed: 5000, Connected: true}
	disconnected = Answer{Version: 15, Flushed: 5000}
	gone         = Answer{Outcome: Unreachable, Error: "timeout"}
	goneToBucket = Answer{Outcome: Unreachable, Archive: "segment 7"}
)

func newMember() *Member { return &Member{ImageVersion: 15, RestoreAfterMs: 60_000, Disk: testDisk} }

// standbyFacts are those of the listed standby "b".
func standbyFacts() Facts {
	return Facts{Memo: Memo{"one", []string{"a", "b"}}, Copy: "b", Lineage: "one", DataVersion: 15, Server: Running, Streaming: true, Received: 900, Replayed: 900}
}

func withoutData(f *Facts) { f.Copy, f.Lineage, f.Server, f.Streaming = "c", "", Stopped, false }
func unlisted(f *Facts)    { f.Copy, f.Streaming = "c", false }
func withSlot(f *Facts)    { f.HasSlot = true }
func withoutMemo(f *Facts) { f.Memo = Memo{} }

func repeat(a Answer, times int) (answers []Answer) {
	for range times {
		answers = append(answers, a)
	}
	return answers
}

func TestMemberDecides(t *testing.T) {
	type edits = []func(*Facts)
	for name, c := range map[string]struct {
		facts   edits
		answers []Answer // one each second
		action  Action
		ready   bool
		text    string
	}{
		"a listed standby waits":              {nil, nil, Wait, true, "synchronous standby"},
		"and is promoted with the slot":       {edits{withSlot}, nil, Promote, true, "promoting"},
		"an unlisted one isn't":               {edits{unlisted, withSlot}, []Answer{gone}, Wait, false, "copies with every commit: a b"},
		"unless the customer says so":         {edits{unlisted, withSlot, func(f *Facts) { f.TakeOver = "c" }}, nil, Promote, true, ""},
		"the first slot holder creates":       {edits{withoutData, withoutMemo, withSlot}, nil, Create, true, ""},
		"the others give it a head start":     {edits{withoutData, withoutMemo}, repeat(gone, 10), Wait, false, "waiting for the first primary"},
		"and then offer themselves":           {edits{withoutData, withoutMemo}, repeat(gone, 20), Wait, true, ""},
		"no empty database replaces one":      {edits{withoutData, withSlot}, repeat(gone, 100), Wait, false, "can't take over"},
		"nor does a listed copy without data": {edits{withoutData, withSlot, func(f *Facts) { f.Copy = "b" }}, []Answer{gone}, Wait, false, ""},
		"a new member copies the primary":     {edits{withoutData}, []Answer{disconnected}, Clone, false, "copying"},
		"but not one of another version":      {edits{withoutData}, []Answer{{Version: 16}}, Wait, false, "the primary has 16"},
		"data of another version stays":       {edits{func(f *Facts) { f.Server, f.DataVersion = Stopped, 14 }}, nil, Wait, false, "its data has 14"},
		"another lineage is stopped":          {edits{unlisted, func(f *Facts) { f.Lineage = "old" }}, nil, Stop, false, ""},
		"a restore waits for its time":        {edits{withoutData, withSlot}, repeat(goneToBucket, 60), Wait, false, "restored unless one returns within 60 s"},
		"and then for the slot":               {edits{withoutData}, repeat(goneToBucket, 61), Wait, true, ""},
		"and then begins":                     {edits{withoutData, withSlot}, repeat(goneToBucket, 61), Restore, true, ""},
		"at once after a stop":                {edits{withoutData, withSlot, func(f *Facts) { f.Sealed = []string{"a"} }}, []Answer{goneToBucket}, Restore, true, ""},
		"but not after an older stop":         {edits{withoutData, withSlot, func(f *Facts) { f.Sealed = []string{"x"} }}, []Answer{goneToBucket}, Wait, false, ""},
		"a growing archive shows a primary":   {edits{withoutData, withSlot}, append(repeat(goneToBucket, 60), Answer{Outcome: Unreachable, Archive: "segment 8"}), Wait, false, ""},
		"so does a refused password":          {edits{withoutData, withSlot}, append(repeat(goneToBucket, 61), Answer{Outcome: WrongPassword}), Wait, false, "replication password"},
		"an unreadable bucket is no silence":  {edits{withoutData, withSlot}, repeat(Answer{Outcome: BucketUnreadable, Error: "403"}, 99), Wait, false, "can't be read: 403"},
		"but no alert after one error":        {edits{withoutData}, []Answer{{Outcome: BucketUnreadable}}, Wait, false, "can't take over"},
		"a listed copy never restores":        {edits{withSlot}, repeat(goneToBucket, 99), Promote, true, ""},
		"a connected standby catches up":      {edits{unlisted}, repeat(connected, 99), Wait, false, "last seen 5 KiB behind"},
		"one that can't connect is rewound":   {edits{unlisted}, repeat(disconnected, 6), Rewind, false, ""},
		"a listed one gets more time":         {edits{func(f *Facts) { f.Streaming = false }}, repeat(disconnected, 6), Wait, true, ""},
		"new settings restart a standby":      {edits{func(f *Facts) { f.Outdated = true }}, nil, Stop, true, ""},
		"a failover comes before that":        {edits{withSlot, func(f *Facts) { f.Outdated = true }}, nil, Promote, true, ""},
		"WAL doesn't pile up on a standby":    {edits{unlisted, func(f *Facts) { f.Received = 70 * MiB }}, nil, Stop, false, ""},
	} {
		m, f := newMember(), standbyFacts()
		for _, edit := range c.facts {
			edit(&f)
		}
		for _, a := range c.answers {
			f.UptimeMs += 1000
			m.Hear(f, a)
		}
		if d := m.Decide(f); d.Action != c.action || d.Ready != c.ready || !strings.Contains(d.Text, c.text) {
			t.Errorf("%s: got %+v, want the action %d, ready %v and %q", name, d, c.action, c.ready, c.text)
		}
	}
}

func TestARewoundCopyThatCannotStreamIsReplaced(t *testing.T) {
	m, f := newMember(), standbyFacts()
	unlisted(&f)
	m.Done(Rewind)
	f.Server, f.Replayed = Starting, 0
	for range missesRewound + 1 {
		if d := m.Decide(f); d.Action != Wait {
			t.Fatalf("it got too little time: %+v", d)
		}
		m.Hear(f, disconnected)
	}
	if d := m.Decide(f); d.Action != Stop {
		t.Fatalf("got %+v", d)
	}
	m.Done(Stop)
	f.Server = Stopped
	if d := m.Decide(f); d.Action != Wait {
		t.Fatalf("before it has asked the primary: got %+v", d)
	}
	m.Hear(f, disconnected)
	if d := m.Decide(f); d.Action != Clone {
		t.Fatalf("got %+v", d)
	}
}

func TestAFreshCopyThatCannotStartIsNotReplaced(t *testing.T) {
	m, f := newMember(), standbyFacts()
	unlisted(&f)
	f.Server = Stopped
	m.Done(Clone)
	m.Failed(f, Start, "out of memory")
	m.Hear(f, disconnected)
	if d := m.Decide(f); d.Action != Wait || d.Role != dbstatus.Failed || d.Text != "can't start: out of memory" {
		t.Errorf("got %+v", d)
	}
	f.UptimeMs += 15_000
	if d := m.Decide(f); d.Action != Start {
		t.Errorf("later: got %+v", d)
	}
}

func TestFailedClonesAreRepeatedLessOften(t *testing.T) {
	m, f := newMember(), standbyFacts()
	withoutData(&f)
	clones := 0
	for ; f.UptimeMs < 3600_000; f.UptimeMs += 500 {
		m.Hear(f, disconnected)
		if m.Decide(f).Action == Clone {
			clones++
			m.Failed(f, Clone, "broken pipe")
		}
	}
	if d := m.Decide(f); clones < 5 || clones > 12 || d.Role != dbstatus.Failed {
		t.Errorf("got %d attempts in an hour, and %+v", clones, d)
	}
}

func TestMemoOfAnotherGenerationIsEmpty(t *testing.T) {
	if memo := ParseMemo("old-1 a b   \n", "new-"); memo.Lineage != "" || len(memo.Standbys()) > 0 {
		t.Errorf("got %v", memo)
	}
	if memo := ParseMemo("new-1 a b   \n", "new-"); memo.String() != "new-1 a b" {
		t.Errorf("got %v", memo)
	}
}
