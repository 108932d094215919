package overview

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Hosts returns a page of a supplier's hosts, or with "" of all. If a host is named, it returns
// that one alone, with its prices compared to those of similar hosts.
func (o *Overview) Hosts(ctx context.Context, supplier, name string, page Page) (*joulev1.InspectHostsResponse, error) {
	var of ledger.Supplier
	var only ledger.Host
	if err := o.src.Node.Read(ctx, func(l *ledger.Ledger) error {
		of, _ = l.Supplier(supplier)
		if supplier != "" && of.ID == 0 {
			return missing("supplier", supplier)
		}
		only, _ = l.Host(name)
		if name != "" && (only.ID == 0 || of.ID != 0 && only.Supplier != of.ID) {
			return missing("host", name)
		}
		return nil
	}); err != nil {
		return nil, err
	}
	if only.ID != 0 {
		page.After = uint32(only.ID) - 1
	}
	out, nodes := &joulev1.InspectHostsResponse{}, o.knownNodes(ctx)
	err := o.eachHost(ctx, of.ID, ledger.HostID(page.After), nodes, func(l *ledger.Ledger, h *host) bool {
		out.More = len(out.Hosts) == page.Size
		if !out.More {
			out.Hosts = append(out.Hosts, h.summary(l))
		}
		return !out.More && only.ID == 0
	})
	if err == nil && nodes[only.Name] != nil { // without its node, nobody knows which hosts are like it
		_, err = o.compare(ctx, &only, nodes, out.Hosts[0])
	}
	return out, err
}

var classNames = map[ledger.Class]string{ledger.ClassCrowd: "crowd", ledger.ClassDatacenter: "datacenter"}

func (h *host) summary(l *ledger.Ledger) *joulev1.HostSummary {
	supplier, _ := l.SupplierByID(h.Supplier)
	out := &joulev1.HostSummary{Id: uint32(h.ID), Name: h.Name, Supplier: supplier.Name, Class: classNames[h.Class],
		Condition: h.condition(supplier.Name), OpenLeases: h.OpenLeases}
	if h.HasOffer {
		out.Offer = joulev1.NewPrices(h.Offer.With(h.ExtraOffer))
		out.GpuPrices = GPUPrices(l, h.ID)
	}
	if h.node == nil {
		return out
	}
	var used nomad.Amount
	for _, a := range h.node.Allocs {
		used.Add(a)
	}
	out.Total, out.Used = resources(h.node.Total), resources(used)
	if h.node.GPUs > 0 {
		out.Gpus = fmt.Sprintf("%d × %s", h.node.GPUs, cmp.Or(phrase(h.node.GPUModel), "GPU"))
	}
	return out
}

func resources(a nomad.Amount) *joulev1.Resources {
	return &joulev1.Resources{MilliCores: uint32(max(a.MilliCores, 0)), MemoryMib: uint32(max(a.MemoryMiB, 0)), Gpus: uint32(max(a.GPUs, 0))}
}

// JoinedHost tells a host how it stands.
func (o *Overview) JoinedHost(ctx context.Context, id ledger.HostID) (out *joulev1.JoinedHost, err error) {
	err = o.eachHost(ctx, 0, id-1, o.knownNodes(ctx), func(l *ledger.Ledger, h *host) bool {
		out = &joulev1.JoinedHost{Host: h.summary(l), TakesWork: h.node != nil && (h.state == hostWorks || h.state == hostReady)}
		out.HeldBack = slices.Contains([]hostState{hostNoOffer, hostQuarantined, hostSuspended, hostStakeShort, hostPaused, hostRetired}, h.state) || h.state == hostDrained && !h.node.Aside
		return false
	})
	return out, err
}

// HasFreeGPU reports whether Nomad could give a task on the host a GPU now.
func (o *Overview) HasFreeGPU(ctx context.Context, host string) bool {
	node := o.knownNodes(ctx)[host]
	return node != nil && node.HasFreeGPU()
}
