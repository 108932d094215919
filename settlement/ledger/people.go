package ledger

import (
	"cmp"
	"crypto/sha256"
	"fmt"
)

// Role says what a person may do. Replicated numbers: append only.
type Role uint8

// The roles.
const (
	RoleNone     Role = 0
	RoleOperator Role = 1 // everything
	RoleCustomer Role = 2 // its own accounts, leases and jobs
	RoleSupplier Role = 3 // its own accounts, hosts, leases and fines
	RoleGateway  Role = 4 // follows the list of services
	RoleAuditor  Role = 5 // reads everything, changes nothing
	RoleCashier  Role = 6 // books payments in and out
)

// String returns the role's name.
func (r Role) String() string {
	if r == RoleNone {
		return "nobody"
	}
	return nameOf(r, "operator", "customer", "supplier", "gateway", "auditor", "cashier")
}

// HasSubject reports whether people of this role act for one customer or supplier.
func (r Role) HasSubject() bool { return r == RoleCustomer || r == RoleSupplier }

// Credentials are how a person proves who they are, and until when.
type Credentials struct {
	TokenHash [32]byte // SHA-256 of the bearer token
	PublicKey [32]byte // Ed25519, for signing orders; zero: none
	Expires   Time     // 0: never
}

// Fields implements Lister.
func (c *Credentials) Fields(f *Fields) {
	f.Raw("token_hash", c.TokenHash[:])
	f.Raw("public_key", c.PublicKey[:])
	Num(f, "expires", &c.Expires)
}

// HasKey reports whether there is a key for signing orders.
func (c *Credentials) HasKey() bool { return c.PublicKey != [32]byte{} }

// GrantAccess adds a person or program that may call the API.
type GrantAccess struct {
	Name    string
	Role    Role
	Subject string // the customer or supplier; "" for other roles
	Credentials
}

func (*GrantAccess) Kind() CommandKind { return KindGrantAccess }

func (c *GrantAccess) Fields(f *Fields) {
	f.Text("name", &c.Name)
	Num(f, "role", &c.Role)
	f.Text("subject", &c.Subject)
	c.Credentials.Fields(f)
}

// RotateAccess replaces a person's credentials. Those that are zero stay as they are.
type RotateAccess struct {
	Name string
	Credentials
}

func (*RotateAccess) Kind() CommandKind { return KindRotateAccess }

func (c *RotateAccess) Fields(f *Fields) {
	f.Text("name", &c.Name)
	c.Credentials.Fields(f)
}

// RevokeAccess ends a person's access for good. The name stays taken, so that it means
// one person throughout the journal.
type RevokeAccess struct{ Name string }

func (*RevokeAccess) Kind() CommandKind { return KindRevokeAccess }

func (c *RevokeAccess) Fields(f *Fields) { f.Text("name", &c.Name) }

// Person is a row of the table of people, with the present credentials.
type Person struct {
	GrantAccess
	Created   Time
	CreatedBy string
	Revoked   bool
}

// Fields implements Lister.
func (p *Person) Fields(f *Fields) {
	p.GrantAccess.Fields(f)
	Num(f, "created", &p.Created)
	f.Text("created_by", &p.CreatedBy)
	f.Bool("revoked", &p.Revoked)
}

// Barred returns why the person may do nothing at that time, "revoked" or "expired", or "".
func (p *Person) Barred(now Time) string {
	switch {
	case p.Revoked:
		return "revoked"
	case p.Expires != 0 && now >= p.Expires:
		return "expired"
	}
	return ""
}

// people is the table of people. Its maps hold row numbers, and are never ranged over.
type people struct {
	rows           wide[Person]
	byName         map[string]uint32
	byToken, byKey map[[32]byte]uint32
}

func newPeople() people {
	return people{byName: map[string]uint32{}, byToken: map[[32]byte]uint32{}, byKey: map[[32]byte]uint32{}}
}

// put adds a person, or replaces the one of that name.
func (t *people) put(p *Person) {
	if t.byName[p.Name] == 0 {
		i, _ := t.rows.add()
		t.byName[p.Name] = uint32(i)
	}
	id := t.byName[p.Name]
	row := t.rows.edit(int(id))
	delete(t.byToken, row.TokenHash)
	delete(t.byKey, row.PublicKey)
	*row, t.byToken[p.TokenHash] = *p, id
	if p.HasKey() {
		t.byKey[p.PublicKey] = id
	}
}

// checkUnique refuses a token or a key that is another person's. With one key under two
// names, one operator could give both approvals.
func (t *people) checkUnique(name string, c *Credentials) Result {
	if p, ok := rowOf(&t.rows, t.byToken[c.TokenHash]); ok && p.Name != name {
		return refuse(CodeExists, "token_hash belongs to another person")
	}
	if p, ok := rowOf(&t.rows, t.byKey[c.PublicKey]); ok && p.Name != name {
		return refuse(CodeExists, "public_key belongs to %q: each person needs a key of their own", p.Name)
	}
	return Result{}
}

func (c *check) role(r Role) { c.within("role", uint64(r), uint64(RoleOperator), uint64(RoleCashier)) }

func (c *check) expires(at, now Time) {
	if at != 0 && at <= now {
		c.failf("expires must be in the future, got %d at %d", at, now)
	}
}

// checkGrant checks a new person as of the time now.
func (l *Ledger) checkGrant(c *GrantAccess, now Time) Result {
	var ck check
	ck.name("name", c.Name)
	ck.role(c.Role)
	if c.Role.HasSubject() {
		ck.name("subject", c.Subject)
	} else if c.Subject != "" {
		ck.failf("subject must be empty for the role %s, got %s", c.Role, quote(c.Subject))
	}
	if c.TokenHash == [32]byte{} {
		ck.failf("token_hash must not be all zero")
	}
	ck.expires(c.Expires, now)
	if res, ok := ck.result(); !ok {
		return res
	}
	_, customer := l.Customer(c.Subject)
	_, supplier := l.Supplier(c.Subject)
	if c.Role == RoleCustomer && !customer || c.Role == RoleSupplier && !supplier {
		return refuse(CodeNotFound, "%s %q not found", c.Role, c.Subject)
	}
	if _, ok := l.Person(c.Name); ok {
		return refuse(CodeExists, "the name %q is taken", c.Name)
	}
	return l.people.checkUnique(c.Name, &c.Credentials)
}

func (l *Ledger) grantAccess(c *GrantAccess) Result {
	if res := l.checkGrant(c, l.now); res.Code != CodeOK {
		return res
	}
	if l.PersonCount() == 0 { // the token is random, and so is the id
		sum := sha256.Sum256(fmt.Appendf(nil, "cluster %x %d", c.TokenHash, l.now))
		l.controls.Cluster = ClusterID(sum[:len(ClusterID{})])
	}
	l.people.put(&Person{GrantAccess: *c, Created: l.now})
	return Result{ID: uint64(l.PersonCount())}
}

func (l *Ledger) rotateAccess(c *RotateAccess) Result {
	var ck check
	if c.Credentials == (Credentials{}) {
		ck.failf("one of token_hash, public_key and expires is required")
	}
	ck.expires(c.Expires, l.now)
	if res, ok := ck.result(); !ok {
		return res
	}
	if res := l.people.checkUnique(c.Name, &c.Credentials); res.Code != CodeOK {
		return res
	}
	return l.changePerson(c.Name, func(p *Person) {
		p.Credentials = Credentials{cmp.Or(c.TokenHash, p.TokenHash), cmp.Or(c.PublicKey, p.PublicKey), cmp.Or(c.Expires, p.Expires)}
	})
}

func (l *Ledger) revokeAccess(c *RevokeAccess) Result {
	return l.changePerson(c.Name, func(p *Person) { p.Revoked = true })
}

// changePerson applies a change, unless too few operators could sign afterwards.
func (l *Ledger) changePerson(name string, change func(*Person)) Result {
	p, ok := l.Person(name)
	switch {
	case !ok:
		return refuse(CodeNotFound, "person %s not found", quote(name))
	case p.Revoked:
		return refuse(CodeClosed, "the access of %q was revoked", name)
	}
	wasSigner, oldToken, wasBarred := p.lastingSigner(), p.TokenHash, p.Barred(l.now) != ""
	change(&p)
	if policy := &l.controls.Approvals; wasSigner && !p.lastingSigner() && policy.Signed && l.lastingSigners() <= policy.Quorum() {
		return refuse(CodeForbidden, "without %q, fewer than %d operators could sign, and nothing could be approved again: add another operator first", name, policy.Quorum())
	}
	l.people.put(&p)
	if p.Revoked || p.TokenHash != oldToken || wasBarred { // a later expiry must not revive sessions
		l.web.remove(func(s *WebSession) bool { return s.Person == name })
	}
	return Result{ID: uint64(l.people.byName[name])}
}

// lastingSigner reports whether the person can sign approvals now and at any later time.
func (p *Person) lastingSigner() bool {
	return p.Role == RoleOperator && p.HasKey() && !p.Revoked && p.Expires == 0
}

func (l *Ledger) lastingSigners() (n int) {
	for _, p := range l.people.rows.all() {
		if p.lastingSigner() {
			n++
		}
	}
	return n
}

// PersonCount returns how many people there are; their numbers run from 1 to it.
func (l *Ledger) PersonCount() uint32 { return uint32(l.people.rows.len()) }

// PersonByNumber returns a person.
func (l *Ledger) PersonByNumber(n uint32) (Person, bool) { return rowOf(&l.people.rows, n) }

// Person finds a person by name.
func (l *Ledger) Person(name string) (Person, bool) { return l.PersonByNumber(l.people.byName[name]) }

// PersonByToken finds a person by the SHA-256 of their token. Check Barred.
func (l *Ledger) PersonByToken(hash [32]byte) (Person, bool) {
	return l.PersonByNumber(l.people.byToken[hash])
}
