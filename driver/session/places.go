package session

import (
	"crypto/ed25519"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/standby"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/wire"
)

func wireMembers(members []standby.Member) []*joulev1.Member {
	members = members[:min(len(members), wire.HeartbeatLeasesMax)]
	out := make([]*joulev1.Member, len(members))
	for i, m := range members {
		out[i] = &joulev1.Member{LeaseId: uint64(m.Lease), Epoch: m.Epoch, Ready: m.Ready, GivenUp: m.GivenUp, Leaving: m.Leaving, Ended: m.Ended,
			Starting: m.Starting, Trial: m.Trial, Draining: m.Draining, Overtime: m.Overtime, Status: m.Status, Progress: m.Progress, MemoVersion: m.Memo.Version}
		if m.Epoch != 0 && m.NextMemo != m.Memo.Text {
			out[i].NextMemo = m.NextMemo
		}
	}
	return out
}

func places(in []*joulev1.Place) []standby.Place {
	out := make([]standby.Place, len(in))
	for i, p := range in {
		out[i] = standby.Place{Lease: wire.LeaseID(p.GetLeaseId()), Epoch: p.GetEpoch(),
			Renewed: p.GetRenewed(), GiveUp: p.GetGiveUp(), Taken: p.GetTaken(), Alone: p.GetAlone(),
			Stay: p.GetStay(), Unhurried: p.GetUnhurried(), Unwanted: p.GetUnwanted(), OvertimeEpoch: p.GetOvertimeEpoch(),
			Memo: standby.Memo{Version: p.GetMemoVersion(), Text: p.GetMemo()}}
	}
	return out
}

func gateways(in *joulev1.Gateways) []hostapi.Gateway {
	out := make([]hostapi.Gateway, 0, len(in.GetGateways()))
	for _, g := range in.GetGateways() {
		if len(g.GetPublicKey()) == ed25519.PublicKeySize {
			out = append(out, hostapi.Gateway{Address: g.GetAddress(), PublicKey: g.GetPublicKey(), Name: g.GetName(), Measures: g.GetMeasures(), TokenName: g.GetTokenName()})
		}
	}
	for _, token := range in.GetRevoked() {
		out = append(out, hostapi.Gateway{TokenName: token, Revoked: true})
	}
	return out
}

// forwardAck passes an acknowledgement to the host if it has places of pool members.
func (st *stream) forwardAck(ack *joulev1.HeartbeatAck) {
	if len(ack.GetPlaces()) > 0 {
		st.s.host.Acknowledged(standby.Ack{Session: st.id, Number: ack.GetNumber(), Server: st.server,
			List: ack.GetServerList(), Servers: ack.GetServers(), Places: places(ack.GetPlaces())})
	}
}

// deaf counts a heartbeat with members, and reports whether to hold it back because those of a
// whole term have had no answer. A host that is heard and hears nothing would otherwise keep
// slots that it can't use until its session times out.
func (st *stream) deaf(term time.Duration) bool {
	const least = 5 // so that a pause of this process doesn't count
	st.unanswered++
	if st.unanswered == 1 {
		st.unansweredSince = time.Now()
	}
	waited := time.Since(st.unansweredSince)
	if st.unanswered > least && waited > 3*term { // its slots have had time to move: try again
		st.unanswered = 0
	}
	return st.unanswered > least && waited > term
}
