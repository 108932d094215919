package cluster_test

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/joulecloud/joule/tools/bench/cluster"
	"github.com/joulecloud/joule/tools/bench/workload"
)

// part is how the test program knows that it is started as a server or as
// hosts.
const part = "benchmark-part"

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == part {
		run := map[string]func() error{
			"server": func() error { return cluster.Server(context.Background(), os.Stdin, os.Stdout) },
			"daemon": func() error { return cluster.Daemon(context.Background(), os.Stdin, os.Stdout) },
			"beater": func() error { return cluster.Beater(context.Background(), os.Stdin, os.Stdout) },
			"client": func() error { return cluster.Client(context.Background(), os.Stdin, os.Stdout) },
		}[os.Args[2]]
		if err := run(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// Three servers settle what the hosts send; Check compares lease by lease.
func TestCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("starts five processes")
	}
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	n, each := 5000, 300*time.Millisecond
	c, err := cluster.Start(t.Context(), cluster.Config{Program: []string{program, part}, Spec: workload.Sized(n), Servers: 3, Clients: 2})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := c.Stop(); err != nil {
			t.Error(err)
		}
	}()
	for _, batch := range []int{1024, 64} {
		load, err := c.Run(batch, 32, each, 200_000)
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("%+v", *load)
		if err := c.Check(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	// Servers that are much faster than expected must not use up every batch in the warm-up.
	if _, err := c.Run(1024, 32, time.Minute, 1); err != nil {
		t.Fatal(err)
	}
	p50, p99, err := c.Commands(t.Context(), 20)
	if err != nil {
		t.Fatal(err)
	}
	t.Log(p50, p99)
}

// Slots stay where they are while all servers restart, and leave a supplier who has lost its power
// before the guard against mass failures would let them.
func TestT3_LargeFailures(t *testing.T) {
	if testing.Short() {
		t.Skip("starts six processes")
	}
	program, _ := os.Executable()
	f := cluster.StartFleet(t, []string{program, part}, cluster.Layout{Holders: 8, Standbys: 4, Slots: 24, Others: 100, TermMs: 4000})
	if moves := f.RestartServers(); moves != 0 {
		t.Errorf("restart: %d slots moved", moves)
	}
	if took, wrongMoves := f.CutPower(); wrongMoves != 0 || took > 29*time.Second {
		t.Errorf("power cut: took %s, with %d wrong moves", took, wrongMoves)
	}
}
