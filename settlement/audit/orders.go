package audit

import (
	"crypto/ed25519"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/order"
	"github.com/joulecloud/joule/settlement/wire"
)

// Signer is a key that has signed orders which the ledger accepted.
type Signer struct {
	Name      string
	Key       string // its fingerprint, to compare with what its owner says
	Orders    uint64
	Approvals uint64
}

// Forgery is a command that reached the log without the signature that it needed. The ledger
// refused it, so the books are in order; but honest servers refuse such commands before the log.
type Forgery struct {
	BlockSeq uint64
	By       string // whose name it has; "": none
	Text     string
	Refusal  string
}

// orders verifies the signatures of a block's orders, and lists its forgeries. The replay checks
// that each key was its signer's, and that nothing lacked a signature or an approval.
func (a *auditor) orders(b *wire.Block) {
	for i, env := range b.Envelopes[:min(len(b.Envelopes), len(b.Results))] {
		if res := &b.Results[i]; res.Code == ledger.CodeSignature {
			f := Forgery{BlockSeq: b.Seq, Text: order.Describe(env.Command), Refusal: res.Msg}
			if o, named := env.Command.(*ledger.Order); named {
				f.By = o.By
			}
			a.r.Forged++
			if a.r.Forged <= FindingsMax {
				a.r.Forgeries = append(a.r.Forgeries, f)
			}
		}
	}
	for ; a.replay != nil && a.lastOrder < a.replay.OrderCount(); a.lastOrder++ {
		a.r.Orders++
		if r, _ := a.replay.Order(a.lastOrder + 1); r.Signed() {
			a.signedOrder(b.Seq, &r)
		}
	}
}

func (a *auditor) signedOrder(block uint64, r *ledger.OrderRecord) {
	a.r.checked(CheckSignatures)
	s := &r.Signature
	if !ed25519.Verify(s.PublicKey[:], ledger.SSHSigData(r.Message(r.Key)), s.Bytes[:]) {
		a.r.find(CheckSignatures, block, 0, "the order to %s is not signed by the key of %q", order.Describe(r.Command), r.By)
	}
	signer := Signer{Name: r.By, Key: order.Fingerprint(s.PublicKey[:])}
	i, seen := a.signers[signer]
	if !seen {
		i = len(a.r.Signers)
		a.signers[signer], a.r.Signers = i, append(a.r.Signers, signer)
	}
	if a.replay.ApprovedOrder(r.Command) != 0 {
		a.r.Signers[i].Approvals++
	} else {
		a.r.Signers[i].Orders++
	}
}
