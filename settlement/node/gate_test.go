package node

import (
	"errors"
	"fmt"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

// peersOfMoveSlot are servers that know KindMoveSlot, and its reasons up to 7.
type peersOfMoveSlot struct{ olderPeers }

func (*peersOfMoveSlot) Stopped(by uint32) string {
	if by > uint32(ledger.KindMoveSlot) {
		return "s2"
	}
	return ""
}

func TestNewValuesWaitForAllServers(t *testing.T) {
	n, _ := openWith(t, Config{DataDir: t.TempDir(), Peers: &peersOfMoveSlot{}})
	t.Cleanup(func() { _ = n.Close() })
	for why := range ledger.MoveSpread + 2 {
		_, err := n.Submit(t.Context(), ledger.Envelope{Key: fmt.Sprint("k", int(why)), Command: &ledger.ActivateSlot{Slot: 1, Why: why}})
		if errors.Is(err, ErrOldServer) != (why > 7) {
			t.Errorf("why %d: got %v", why, err)
		}
	}
}
