package demo

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// finesOn is the server's configuration: a host is lost after 10 s, where the default is 10 minutes.
const finesOn = "fines {\n  mode    = \"on\"\n  silence = \"10s\"\n}\n"

// fineWait bounds the time from a host's loss to its supplier's final fine.
const fineWait = time.Minute

// Fine is fine in bill.json: what the lost host cost its supplier, in nJ.
type Fine struct {
	Supplier       string `json:"supplier"`
	TakenNJ        int64  `json:"taken_nj"`
	FromEarningsNJ int64  `json:"from_earnings_nj"`
	FromStakeNJ    int64  `json:"from_stake_nj"`
	RemedyNJ       int64  `json:"remedy_nj"` // paid to the customer
}

// requireStakes has both suppliers put up a stake, and publishes the fine for a lost host.
func (d *Scenario) requireStakes(ctx context.Context) error {
	return d.commands(ctx, [][]string{
		{"joule", "stake", "buy", "--ref", "pay_124", "home-lab", "5"},
		{"joule", "stake", "buy", "--ref", "pay_125", "west-dc", "5"},
		{"joule", "policy", "stake", "--base", "100", "--factor", "0%", "--unbond", "504h"},
		{"joule", "fine", "schedule", "set", "--appeal", "1s", "--repeat", "720h", "--day-cap", "50%",
			"--rule", "host lost:share=5%,grace=0,repeat=150%,remedy=10m"},
	})
}

// awaitFine waits until the servers have fined the lost host's supplier, and the fine is final.
func (d *Scenario) awaitFine(ctx context.Context) (*Fine, error) {
	ctx, cancel := context.WithTimeout(ctx, fineWait)
	defer cancel()
	Printf(d.Stdout, "$ # the host stays silent for 10 s, and its supplier doesn't appeal\n")
	state := "not issued"
	for ctx.Err() == nil {
		r, err := d.Cluster.API.ListFines(ctx, &joulev1.ListFinesRequest{})
		if err == nil && len(r.Fines) > 0 {
			state = r.Fines[0].State
		}
		if err == nil && state == "final" {
			plan := r.Fines[0].Plan
			fine := &Fine{plan.Supplier, plan.TakenNj, plan.FromEarningsNj, plan.FromStakeNj, plan.RemedyNj}
			return fine, d.joule(ctx, "fine", "list")
		}
		Sleep(ctx, 100*time.Millisecond)
	}
	return nil, fmt.Errorf("wait for the fine of the lost host's supplier: it is %s: %w; see %s", state, ctx.Err(), filepath.Join(d.Out, "logs"))
}

// awaitCharge waits until an allocation has cost something, because a customer is only compensated for what it has paid.
func (d *Scenario) awaitCharge(ctx context.Context, alloc string) {
	charged := func(l *joulev1.Lease) bool { return l.AllocId == alloc && l.ChargedNusd > 0 }
	for ctx.Err() == nil {
		r, err := d.Cluster.API.ListLeases(ctx, &joulev1.ListLeasesRequest{PageSize: 10_000})
		if err == nil && slices.ContainsFunc(r.Leases, charged) {
			return
		}
		Sleep(ctx, 100*time.Millisecond)
	}
}
