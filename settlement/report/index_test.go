package report_test

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"sync"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/report"
)

// written returns a world and its index's file.
func written(t *testing.T, seed uint64, steps int) (*world, []byte) {
	w := newWorld(t)
	w.live(rand.New(rand.NewPCG(seed, 1)), steps)
	testkit.NoError(t, w.index.Write(t.Context()))
	file, err := os.ReadFile(w.path)
	testkit.NoError(t, err)
	return w, file
}

func TestABadFileIsRebuilt(t *testing.T) {
	w, good := written(t, 1, 100)
	_, behind := written(t, 1, 50)
	_, ahead := written(t, 1, 150)
	_, foreign := written(t, 2, 50)
	all := &joulev1.GetReportRequest{By: []string{"day", "job", "host"}}
	want, head := w.report(all), 2*os.Getpagesize()
	for name, file := range map[string][]byte{
		"empty": nil, "behind": behind, "ahead of the journal": ahead, "of another history": foreign,
		"garbage":           bytes.Repeat([]byte("x"), 50_000),
		"cut short":         good[:3*head],
		"zeroed":            append(bytes.Clone(good[:head]), make([]byte, len(good)-head)...),
		"changed keys":      bytes.ReplaceAll(good, []byte("web"), []byte("wec")),
		"of another format": bytes.ReplaceAll(good, []byte("format "), []byte("format-")),
	} {
		testkit.NoError(t, w.index.Close())
		testkit.NoError(t, os.WriteFile(w.path, file, 0o600))
		w.openIndex()
		if got, err := w.api.GetReport(t.Context(), all); err != nil || !proto.Equal(got, want) {
			t.Errorf("%s: got %v, %v, want %v", name, got.GetTotal(), err, want.Total)
		}
	}
}

func TestAnIncompleteIndexSaysSo(t *testing.T) {
	w := newWorld(t)
	w.index.SetBatchMax(1)
	w.index.NeverWait()
	if got, err := w.api.GetReport(t.Context(), &joulev1.GetReportRequest{}); !errors.Is(err, report.ErrUnavailable) {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestQueriesWhileTheJournalGrows(t *testing.T) {
	w := newWorld(t)
	w.index.SetBatchMax(40)
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer func() { stop(); running.Wait() }()
	running.Go(func() { w.index.Run(ctx) })
	running.Go(func() {
		for before := int64(0); ctx.Err() == nil; {
			_, total, err := w.index.Report(t.Context(), report.Query{Last: report.Forever, By: report.ByDay | report.ByJob, Top: 2})
			if err != nil || total.ChargedNUSD < before {
				t.Errorf("got %d after %d, %v", total.ChargedNUSD, before, err)
				return
			}
			before = total.ChargedNUSD
		}
	})
	for seed := range uint64(5) {
		w.live(rand.New(rand.NewPCG(seed, 1)), 40)
		w.checkLedger()
	}
}
