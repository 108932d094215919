package cluster

import (
	"crypto/ed25519"
	"fmt"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/tools/bench/workload"
)

// Layout is a fleet of hosts, numbered in this order. Each slot is a pool with a holder and a standby.
type Layout struct {
	Holders  int // hosts of one supplier, which hold all slots
	Standbys int // hosts of ten others, which have the standbys
	Others   int // hosts with one task and no pool
	Slots    int
	TermMs   uint32 // that hosts ask for; 0: the usual
}

// Hosts returns the number of all.
func (l Layout) Hosts() int { return l.Holders + l.Standbys + l.Others }

// hostOf returns a lease's host. The holders' leases come first, then the standbys', then the others.
func (l Layout) hostOf(lease int) ledger.HostID {
	switch i := lease - 1; {
	case i < l.Slots:
		return ledger.HostID(1 + i%l.Holders)
	case i < 2*l.Slots:
		return ledger.HostID(1 + l.Holders + i%l.Standbys)
	}
	return ledger.HostID(l.Holders + l.Standbys + lease - 2*l.Slots)
}

func (l Layout) leases() int { return 2*l.Slots + l.Others }

// commands make the fleet in an empty ledger.
func (l Layout) commands() (out []ledger.Envelope) {
	for env := range (workload.Spec{Suppliers: 11, Customers: 1}).Setup() {
		out = append(out, env)
	}
	do := func(cmd ledger.Command) {
		out = append(out, ledger.Envelope{Key: fmt.Sprint("fleet-", len(out)), Command: cmd})
	}
	for id := ledger.HostID(1); int(id) <= l.Hosts(); id++ {
		supplier := 2 + id%10
		if int(id) <= l.Holders {
			supplier = 1
		}
		do(&ledger.EnrollHost{Name: workload.HostName(id), Supplier: fmt.Sprint("supplier-", supplier), Class: ledger.ClassDatacenter,
			PublicKey: [32]byte(workload.HostKey(id).Public().(ed25519.PublicKey))})
		do(&ledger.SetOffer{Host: workload.HostName(id), Prices: workload.Prices})
	}
	for lease := 1; lease <= l.leases(); lease++ {
		open := &ledger.OpenLease{Host: workload.HostName(l.hostOf(lease)), Namespace: "customer-1", Job: "batch", Group: "serve", Task: "api",
			Alloc: workload.Alloc(ledger.LeaseID(lease)), Invocation: "one", Resources: workload.Resources}
		if lease <= 2*l.Slots {
			open.Job, open.Slots = fmt.Sprint("job-", lease%l.Slots), 1
		}
		do(open)
	}
	return out
}
