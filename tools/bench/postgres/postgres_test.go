package postgres_test

import (
	"testing"
	"time"

	"github.com/joulecloud/joule/tools/bench/postgres"
	"github.com/joulecloud/joule/tools/bench/workload"
)

// The baseline charges exactly what our rules say, and
// leaves nothing behind.
func TestBaselineChargesWhatTheRulesSay(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a database server")
	}
	if err := postgres.Installed(); err != nil {
		t.Skip("needs PostgreSQL 15: ", err)
	}
	n, each := 5000, 300*time.Millisecond
	srv, err := postgres.Start(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := srv.Stop(); err != nil {
			t.Error(err)
		}
	}()
	for _, spread := range []bool{false, true} {
		b, err := srv.Load(t.Context(), workload.Sized(n), spread)
		if err != nil {
			t.Fatal(err)
		}
		for _, batch := range []int{64, 1024} {
			load, err := b.Run(t.Context(), batch, each)
			if err != nil {
				t.Fatal(err)
			}
			t.Logf("spread %v: %+v", spread, *load)
			if load.Records == 0 {
				t.Error("no records were posted")
			}
		}
		if err := b.Check(t.Context()); err != nil {
			t.Error(err)
		}
		if err := b.Close(t.Context()); err != nil {
			t.Error(err)
		}
	}
}
