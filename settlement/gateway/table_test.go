package gateway

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"net"
	"strings"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// nowhere is where no request of these tests goes.
type nowhere struct{}

func (nowhere) Open(context.Context, ed25519.PublicKey, uint64, uint32) (net.Conn, error) {
	return nil, errNever
}

// said is a service of one slot, as one server tells it.
func said(pool uint32, lease uint64, epoch uint32, state joulev1.SlotState, names ...string) *joulev1.Service {
	s := &joulev1.Service{Pool: pool, Customer: "acme", Address: fmt.Sprintf("g.j%d.acme", pool), Names: names, MaxConcurrency: 1, HostKeys: [][]byte{{byte(lease)}}}
	if lease != 0 {
		s.Slots = []*joulev1.ServiceSlot{{Slot: 1, LeaseId: lease, Epoch: epoch, State: state}}
	}
	return s
}

func whole(s ...*joulev1.Service) *joulev1.FollowResponse {
	return &joulev1.FollowResponse{Services: s, Whole: true}
}

// holder is who has the first slot of a service now.
func holder(t *Table, pool uint32) string {
	s := t.lookup(fmt.Sprintf("g.j%d.acme.run.example", pool))
	if s == nil {
		return "none"
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.instances) == 0 {
		return "nobody"
	}
	in := s.instances[0]
	return fmt.Sprintf("L%d/%d %s", in.lease, in.epoch, strings.ToLower(strings.TrimPrefix(in.state.String(), "SLOT_STATE_")))
}

// W1: servers speak each for itself: the latest epoch counts, whoever says it first; one that
// has lost its hosts makes nobody late; and without any, what was last known goes on.
func TestWhatServersSay(t *testing.T) {
	table := NewTable("run.example", DefaultLimits(), nowhere{})
	views := []*view{table.addView(), table.addView(), table.addView()}
	for _, v := range views {
		v.connected()
		v.apply(whole(said(1, 7, 1, running)))
	}
	step := func(what, want string, do func()) {
		t.Helper()
		do()
		if got := holder(table, 1); got != want {
			t.Errorf("%s: got %s, want %s", what, got, want)
		}
	}
	step("all agree", "L7/1 running", func() {})
	step("one misses the host", "L7/1 running", func() { views[0].apply(whole(said(1, 7, 1, late))) })
	step("most do", "L7/1 late", func() { views[1].apply(whole(said(1, 7, 1, late))) })
	step("one knows the next holder", "L8/2 waiting", func() { views[1].apply(whole(said(1, 8, 2, waiting))) })
	step("it runs", "L8/2 running", func() { views[2].apply(whole(said(1, 8, 2, running))) })
	step("a server that is behind", "L8/2 running", func() { views[0].apply(whole(said(1, 7, 1, running))) })
	step("one is lost", "L8/2 late", func() { views[2].apply(whole(said(1, 8, 2, late))); views[0].lost() })
	step("all are", "L8/2 running", func() { views[1].lost(); views[2].lost() })
	step("one is back, and hasn't said all", "L8/2 running", func() { views[0].connected(); views[0].apply(&joulev1.FollowResponse{}) })
	step("it has, and knows no such service", "none", func() { views[0].apply(whole()) })
	if !table.Ready() || table.ConnectedServers() != 1 {
		t.Errorf("ready %v, heard %d", table.Ready(), table.ConnectedServers())
	}
}

// Two services can want one name: the older one has it. Nobody takes another's address.
func TestNames(t *testing.T) {
	table := NewTable("run.example", DefaultLimits(), nowhere{})
	v := table.addView()
	v.connected()
	v.apply(whole(said(5, 7, 1, running, "chat.example.com", "g.j3.acme.run.example", "run.example"), said(3, 8, 1, running, "chat.example.com")))
	who := func(name string) uint32 {
		if s := table.lookup(name); s != nil {
			return s.pool
		}
		return 0
	}
	for name, want := range map[string]uint32{"chat.example.com": 3, "g.j3.acme.run.example": 3, "g.j5.acme.run.example": 5, "run.example": 0, "": 0} {
		if got := who(name); got != want {
			t.Errorf("%q leads to pool %d, want %d", name, got, want)
		}
	}
	if !table.Known([]byte{8}) || table.Known([]byte{9}) {
		t.Error("the hosts of its services are known, and no others")
	}
	v.apply(&joulev1.FollowResponse{Gone: []uint32{3}})
	if who("chat.example.com") != 5 || who("g.j3.acme.run.example") != 0 || table.Known([]byte{8}) {
		t.Error("a service that is gone keeps its names or hosts")
	}
}
