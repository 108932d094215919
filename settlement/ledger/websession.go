package ledger

import (
	"fmt"
	"slices"
)

// The limits of browsers' sign-ins.
const (
	SignInLinkMs    = 10 * 60_000
	WebSessionMs    = 12 * hourMs
	WebSessionsMax  = 10 // of one person, and as many links; a further one ends the oldest
	BrowserBytesMax = 100
)

// SignIn ties a secret to the token that it stands in for. It has no rights of its own: servers
// look the token up at each request, so the secret ends with the token.
type SignIn struct {
	Person     string
	TokenHash  [32]byte // zero: the person has no token, as on loopback without a tokens_file
	SecretHash [32]byte // SHA-256 of a link's code or a session's secret
}

// Fields implements Lister.
func (s *SignIn) Fields(f *Fields) {
	f.Text("person", &s.Person)
	f.Raw("token_hash", s.TokenHash[:])
	f.Raw("secret_hash", s.SecretHash[:])
}

// CreateSignInLink stores a code that can start one web session.
type CreateSignInLink struct{ SignIn }

func (*CreateSignInLink) Kind() CommandKind { return KindCreateSignInLink }

// StartWebSession signs a browser in.
type StartWebSession struct {
	SignIn
	Browser  string
	CodeHash [32]byte // of the link that it uses up; zero: the person gave the token itself
}

func (*StartWebSession) Kind() CommandKind { return KindStartWebSession }

func (c *StartWebSession) Fields(f *Fields) {
	c.SignIn.Fields(f)
	f.Text("browser", &c.Browser)
	f.Raw("code_hash", c.CodeHash[:])
}

// EndWebSessions signs a person's browsers out.
type EndWebSessions struct {
	Person  string
	Session uint64 // 0: all, and unused links
}

func (*EndWebSessions) Kind() CommandKind { return KindEndWebSessions }

func (c *EndWebSessions) Fields(f *Fields) {
	f.Text("person", &c.Person)
	Num(f, "session", &c.Session)
}

// WebSession is a browser's sign-in, or an unused link.
type WebSession struct {
	SignIn
	ID      uint64
	Link    bool
	Browser string
	Started Time
	Expires Time
}

// Fields implements Lister.
func (s *WebSession) Fields(f *Fields) {
	s.SignIn.Fields(f)
	Num(f, "id", &s.ID)
	f.Bool("link", &s.Link)
	f.Text("browser", &s.Browser)
	Num(f, "started", &s.Started)
	Num(f, "expires", &s.Expires)
}

// webSessions is the table of sessions and links. Rows never change, so captures share them.
type webSessions struct {
	rows     []*WebSession            // oldest first
	bySecret map[[32]byte]*WebSession // never ranged over
	lastID   uint64
}

func (t *webSessions) add(s WebSession) {
	if t.bySecret == nil {
		t.bySecret = map[[32]byte]*WebSession{}
	}
	t.rows, t.bySecret[s.SecretHash] = append(t.rows, &s), &s
}

// remove deletes the rows that match, and reports whether there were any.
func (t *webSessions) remove(match func(*WebSession) bool) (found bool) {
	t.rows = slices.DeleteFunc(t.rows, func(s *WebSession) bool {
		if !match(s) {
			return false
		}
		delete(t.bySecret, s.SecretHash)
		found = true
		return true
	})
	return found
}

// nextExpiry returns when a Tick next has a row to delete.
func (t *webSessions) nextExpiry() (at Time, ok bool) {
	at = timeMax
	for _, s := range t.rows {
		at = min(at, s.Expires)
	}
	return at, len(t.rows) > 0
}

func (l *Ledger) checkWebSession(s *WebSession) Result {
	var ck check
	ck.text("person", s.Person, NameBytesMax)
	if s.Browser != "" {
		ck.text("browser", s.Browser, BrowserBytesMax)
	}
	if s.SecretHash == [32]byte{} {
		ck.failf("secret_hash must not be all zero")
	}
	if res, ok := ck.result(); !ok {
		return res
	}
	if l.web.bySecret[s.SecretHash] != nil {
		return refuse(CodeExists, "secret_hash belongs to another session or link")
	}
	return Result{}
}

// addWebSession stores a session or link, and ends the person's oldest if there are too many.
func (l *Ledger) addWebSession(s WebSession, lastsMs uint64) Result {
	if res := l.checkWebSession(&s); res.Code != CodeOK {
		return res
	}
	if p, _ := l.Person(s.Person); p.Barred(l.now) != "" {
		return refuse(CodeForbidden, "the access of %q is %s", p.Name, p.Barred(l.now))
	}
	alike := slices.DeleteFunc(l.WebSessionsOf(s.Person), func(o WebSession) bool { return o.Link != s.Link })
	if len(alike) >= WebSessionsMax {
		l.web.remove(func(o *WebSession) bool { return o.ID == alike[0].ID })
	}
	l.web.lastID++
	s.ID, s.Started, s.Expires = l.web.lastID, l.now, later(l.now, lastsMs)
	l.web.add(s)
	return Result{ID: s.ID}
}

func (l *Ledger) createSignInLink(c *CreateSignInLink) Result {
	return l.addWebSession(WebSession{SignIn: c.SignIn, Link: true}, SignInLinkMs)
}

func (l *Ledger) startWebSession(c *StartWebSession) Result {
	link, _ := l.WebSession(c.CodeHash, l.now)
	if c.CodeHash != [32]byte{} && (!link.Link || link.Person != c.Person || link.TokenHash != c.TokenHash) {
		return refuse(CodeClosed, "the sign-in link was used or has expired")
	}
	res := l.addWebSession(WebSession{SignIn: c.SignIn, Browser: c.Browser}, WebSessionMs)
	if res.Code == CodeOK {
		l.web.remove(func(s *WebSession) bool { return s.ID == link.ID })
	}
	return res
}

func (l *Ledger) endWebSessions(c *EndWebSessions) Result {
	var ck check
	ck.text("person", c.Person, NameBytesMax)
	if res, ok := ck.result(); !ok {
		return res
	}
	found := l.web.remove(func(s *WebSession) bool { return s.Person == c.Person && (c.Session == 0 || s.ID == c.Session) })
	if !found && c.Session != 0 {
		return refuse(CodeNotFound, "web session %d of %q not found", c.Session, c.Person)
	}
	return Result{}
}

func (l *Ledger) stateOfWebSessions(st *State) {
	st.LastWebSession = l.web.lastID
	for _, s := range l.web.rows {
		st.WebSessions = append(st.WebSessions, *s)
	}
}

func (l *Ledger) restoreWebSessions(st *State) error {
	for _, s := range st.WebSessions {
		if res := l.checkWebSession(&s); res.Code != CodeOK {
			return fmt.Errorf("restore web session %d: %w", s.ID, res.Err())
		}
		if s.ID <= l.web.lastID || s.ID > st.LastWebSession {
			return fmt.Errorf("restore web session %d: want an id above %d, up to %d", s.ID, l.web.lastID, st.LastWebSession)
		}
		l.web.add(s)
		l.web.lastID = s.ID
	}
	l.web.lastID = st.LastWebSession
	return nil
}

// WebSession finds a session or link by the SHA-256 of its secret, unless it has expired.
func (l *Ledger) WebSession(secretHash [32]byte, now Time) (WebSession, bool) {
	if s := l.web.bySecret[secretHash]; s != nil && now < s.Expires {
		return *s, true
	}
	return WebSession{}, false
}

// WebSessionsOf returns a person's sessions and links, oldest first. Expired ones stay until the next Tick.
func (l *Ledger) WebSessionsOf(person string) (out []WebSession) {
	for _, s := range l.web.rows {
		if s.Person == person {
			out = append(out, *s)
		}
	}
	return out
}

// HadWebSessions reports whether a session or link was ever made.
func (l *Ledger) HadWebSessions() bool { return l.web.lastID > 0 }
