package ledger_test

import (
	"bytes"
	"crypto/ed25519"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

func joining(secret, machine byte, name string) *ledger.JoinHost {
	key := ed25519.NewKeyFromSeed(bytes.Repeat([]byte{machine}, ed25519.SeedSize))
	c := &ledger.JoinHost{SecretHash: [32]byte{secret}, Name: name, PublicKey: [32]byte(key.Public().(ed25519.PublicKey))}
	c.Signature = [64]byte(ed25519.Sign(key, c.SigningBytes()))
	return c
}

func TestInvitationCountsMachines(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 2, Signed: true})
	for i, supplier := range []string{"cafe", "school"} {
		o.send(supplier, &ledger.CreateSupplier{Name: supplier}, ledger.CodeOK, "")
		o.send("invite "+supplier, &ledger.CreateInvitation{Supplier: supplier, Class: ledger.ClassCrowd, SecretHash: [32]byte{byte(i + 1)}, Uses: 2, ForMs: 60_000}, ledger.CodeOK, "")
	}
	renamed := joining(1, 1, "pc")
	renamed.Name = "other"
	o.send("a", renamed, ledger.CodeForbidden, "signature")
	o.send("a", joining(9, 1, "pc"), ledger.CodeForbidden, "no such invitation")
	o.send("a", joining(1, 1, "pc"), ledger.CodeOK, "")
	o.send("b", joining(1, 1, "pc"), ledger.CodeOK, "") // neither a repeat nor a refusal is a use
	o.send("c", joining(1, 2, "pc"), ledger.CodeExists, "pc")
	o.send("c", joining(1, 2, "pc-2"), ledger.CodeOK, "")
	o.send("d", joining(1, 3, "pc-3"), ledger.CodeClosed, "used up")
	o.send("d", joining(2, 1, "pc"), ledger.CodeForbidden, "must leave")
	o.now += 60_000
	o.send("d", joining(2, 3, "pc-3"), ledger.CodeClosed, "expired")
}
