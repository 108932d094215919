package ledger

import (
	"crypto/ed25519"
	"fmt"
)

// The limits of an invitation.
const (
	InvitationUsesMax = 100_000
	InvitationMsMax   = 366 * 24 * hourMs
)

// CreateInvitation lets machines enroll themselves as a supplier's hosts.
type CreateInvitation struct {
	Supplier   string
	Class      Class
	SecretHash [32]byte // SHA-256
	Uses       uint32   // how many machines
	ForMs      uint64
}

func (*CreateInvitation) Kind() CommandKind { return KindCreateInvitation }

func (c *CreateInvitation) Fields(f *Fields) {
	f.Text("supplier", &c.Supplier)
	Num(f, "class", &c.Class)
	f.Raw("secret_hash", c.SecretHash[:])
	Num(f, "uses", &c.Uses)
	Num(f, "for_ms", &c.ForMs)
}

// RevokeInvitation lets no further machine use an invitation.
type RevokeInvitation struct{ Invitation uint32 }

func (*RevokeInvitation) Kind() CommandKind { return KindRevokeInvitation }

func (c *RevokeInvitation) Fields(f *Fields) { Num(f, "invitation", &c.Invitation) }

// JoinHost enrolls a machine by an invitation. The server has checked the secret.
type JoinHost struct {
	SecretHash [32]byte
	Name       string
	PublicKey  [32]byte
	Signature  [64]byte // of SigningBytes, by that key
}

func (*JoinHost) Kind() CommandKind { return KindJoinHost }

func (c *JoinHost) Fields(f *Fields) {
	f.Raw("secret_hash", c.SecretHash[:])
	f.Text("name", &c.Name)
	f.Raw("public_key", c.PublicKey[:])
	f.Raw("signature", c.Signature[:])
}

// SigningBytes returns what the new host's key signs.
func (c *JoinHost) SigningBytes() []byte {
	return fmt.Appendf(nil, "joule join v1\x00%x\x00%s", c.SecretHash, c.Name)
}

// Invitation is a row of the table of invitations.
type Invitation struct {
	CreateInvitation
	Expires Time
	Used    uint32
	Revoked bool
}

// Fields implements Lister.
func (i *Invitation) Fields(f *Fields) {
	i.CreateInvitation.Fields(f)
	Num(f, "expires", &i.Expires)
	Num(f, "used", &i.Used)
	f.Bool("revoked", &i.Revoked)
}

// StateAt returns "open", "used up", "revoked" or "expired".
func (i *Invitation) StateAt(now Time) string {
	switch {
	case i.Used >= i.Uses:
		return "used up"
	case i.Revoked:
		return "revoked"
	case now >= i.Expires:
		return "expired"
	}
	return "open"
}

type invitations struct {
	rows     wide[Invitation]
	bySecret map[[32]byte]uint32 // never ranged over
}

func (l *Ledger) addInvitation(i *Invitation) Result {
	var ck check
	ck.name("supplier", i.Supplier)
	ck.within("class", uint64(i.Class), uint64(ClassCrowd), uint64(ClassDatacenter))
	ck.within("uses", uint64(i.Uses), 1, InvitationUsesMax)
	ck.within("for_ms", i.ForMs, 1, InvitationMsMax)
	if i.SecretHash == [32]byte{} {
		ck.failf("secret_hash must not be all zero")
	}
	if res, ok := ck.result(); !ok {
		return res
	}
	if _, ok := l.Supplier(i.Supplier); !ok {
		return refuse(CodeNotFound, "supplier %q not found", i.Supplier)
	}
	t := &l.invitations
	if t.bySecret[i.SecretHash] != 0 {
		return refuse(CodeExists, "secret_hash belongs to another invitation")
	}
	if t.bySecret == nil {
		t.bySecret = map[[32]byte]uint32{}
	}
	id, row := t.rows.add()
	*row, t.bySecret[i.SecretHash] = *i, uint32(id)
	return Result{ID: uint64(id)}
}

func (l *Ledger) createInvitation(c *CreateInvitation) Result {
	return l.addInvitation(&Invitation{CreateInvitation: *c, Expires: later(l.now, c.ForMs)})
}

func (l *Ledger) revokeInvitation(c *RevokeInvitation) Result {
	if _, ok := l.Invitation(c.Invitation); !ok {
		return refuse(CodeNotFound, "invitation %d not found", c.Invitation)
	}
	l.invitations.rows.edit(int(c.Invitation)).Revoked = true
	return Result{ID: uint64(c.Invitation)}
}

// CheckJoin checks a machine's signature and invitation, and changes nothing. If the machine is
// that supplier's host already, the result has its id: a repeat needs no open invitation.
func (l *Ledger) CheckJoin(c *JoinHost, now Time) Result {
	i, ok := l.Invitation(l.invitations.bySecret[c.SecretHash])
	if !ok {
		return refuse(CodeForbidden, "this cluster has no such invitation")
	}
	if !ed25519.Verify(c.PublicKey[:], c.SigningBytes(), c.Signature[:]) {
		return refuse(CodeForbidden, "signature is not made by public_key")
	}
	if id, enrolled := l.hostOf(&c.PublicKey); enrolled {
		if supplier := l.supplierName(l.hosts.get(int(id)).supplier); supplier != i.Supplier {
			return refuse(CodeForbidden, "this machine is host %q of supplier %q, and must leave before it joins %q", l.hostName(id), supplier, i.Supplier)
		}
		return Result{ID: uint64(id)}
	}
	if state := i.StateAt(now); state != "open" {
		return refuse(CodeClosed, "the invitation is %s: ask for a new one", state)
	}
	return Result{}
}

func (l *Ledger) joinHost(c *JoinHost) Result {
	if res := l.CheckJoin(c, l.now); res.Code != CodeOK || res.ID != 0 {
		return res
	}
	i := l.invitations.rows.edit(int(l.invitations.bySecret[c.SecretHash]))
	res := l.enrollHost(&EnrollHost{Name: c.Name, Supplier: i.Supplier, Class: i.Class, PublicKey: c.PublicKey})
	if res.Code == CodeOK {
		i.Used++
	}
	return res
}

func (l *Ledger) stateOfInvitations(st *State) {
	for _, i := range l.invitations.rows.all() {
		st.Invitations = append(st.Invitations, *i)
	}
}

func (l *Ledger) restoreInvitations(st *State) error {
	for n := range st.Invitations {
		if res := l.addInvitation(&st.Invitations[n]); res.Code != CodeOK {
			return fmt.Errorf("restore invitation %d: %w", n+1, res.Err())
		}
	}
	return nil
}

// InvitationCount returns how many invitations there are; their numbers run from 1 to it.
func (l *Ledger) InvitationCount() uint32 { return uint32(l.invitations.rows.len()) }

// Invitation returns an invitation.
func (l *Ledger) Invitation(n uint32) (Invitation, bool) { return rowOf(&l.invitations.rows, n) }
