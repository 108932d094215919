package dashboard

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/refusal"
)

const (
	visitTimeout = 30 * time.Second
	leaderWait   = 3 * time.Second // after which a page shows what this server has
	rowsPerPage  = 100
)

// visit is one rendering of a page for one person. Templates read its exported fields.
type visit struct {
	*dashboard
	ctx context.Context
	r   *http.Request
	err error // the first failure

	Person             *joulev1.Person // nil: not signed in
	Customer, Supplier string          // whose page it is
	NoLeader           bool
	Notice             string // why the posted form was not carried out
	Now                time.Time
}

// newVisit finds out who the visitor is. That call catches up with the leader, so the page's
// other reads needn't.
func (d *dashboard) newVisit(ctx context.Context, r *http.Request) *visit {
	v := &visit{dashboard: d, r: r, Customer: r.PathValue("customer"), Supplier: r.PathValue("supplier"), Now: time.Now().UTC()}
	c := caller{token: sessionSecret(r), addr: r.RemoteAddr}
	if c.token == "" {
		v.fail(connect.CodeUnauthenticated, "not signed in")
		return v
	}
	fresh, cancel := context.WithTimeout(c.into(ctx), leaderWait)
	defer cancel()
	c.stale = true
	v.ctx = c.into(ctx)
	me, err := d.api.WhoAmI(fresh, &joulev1.WhoAmIRequest{})
	if code := connect.CodeOf(err); code == connect.CodeUnavailable || code == connect.CodeDeadlineExceeded {
		v.NoLeader = true
		me, err = d.api.WhoAmI(v.ctx, &joulev1.WhoAmIRequest{})
	}
	v.Person, v.err = me.GetPerson(), err
	return v
}

// serve answers a request for a page: with the page, its stream of updates, or by carrying out its form.
func (d *dashboard) serve(w http.ResponseWriter, r *http.Request, rt route) {
	if r.Method == http.MethodGet && strings.Contains(r.Header.Get("Accept"), eventStream) {
		d.stream(w, r, rt)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), visitTimeout)
	defer cancel()
	v, status := d.newVisit(ctx, r), http.StatusOK
	if r.Method == http.MethodPost && v.err == nil {
		rt.post(v)
		if v.err == nil {
			http.Redirect(w, r, r.URL.RequestURI(), http.StatusSeeOther)
			return
		}
		if waiting := refusal.Detail(v.err).GetOrderId(); waiting != 0 && v.Is("operator") {
			http.Redirect(w, r, fmt.Sprint("/orders/", waiting), http.StatusSeeOther)
			return
		}
		status, v.Notice, v.err = statusOf(v.err), messageOf(v.err), nil
	}
	switch p := v.load(rt); {
	case v.signedOut():
		redirectToSignIn(w, r)
	case v.err != nil:
		v.writePage(w, statusOf(v.err), errorPage(v))
	case p.instead != nil:
		p.instead.ServeHTTP(w, r)
	default:
		v.writePage(w, status, p)
	}
}

// load makes the page's calls. The result counts only if v.err is nil afterwards.
func (v *visit) load(rt route) page {
	if v.err != nil {
		return page{}
	}
	return rt.show(v)
}

func (v *visit) signedOut() bool { return connect.CodeOf(v.err) == connect.CodeUnauthenticated }

// Is reports whether the visitor has one of these roles. Pages use it only to leave out links
// and forms that the API would refuse.
func (v *visit) Is(roles ...string) bool { return slices.Contains(roles, v.Person.GetRole()) }

// Field returns a value of the posted form or of the query, without blanks around it.
func (v *visit) Field(name string) string { return strings.TrimSpace(v.r.Form.Get(name)) }

// number reads a whole number from the path, form or query; 0 if it is in none of them.
func number[N uint32 | uint64](v *visit, name string) N {
	text := v.r.PathValue(name)
	if text == "" {
		text = v.Field(name)
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if text != "" && (err != nil || uint64(N(n)) != n) {
		v.fail(connect.CodeInvalidArgument, "%s: want a whole number up to %d, got %.40q", name, ^N(0), text)
	}
	return N(n)
}

// only returns the row of a list that was asked for by name.
func only[Row any](v *visit, rows []*Row) *Row {
	if len(rows) == 0 {
		v.fail(connect.CodeNotFound, "there is nothing at this address")
		return new(Row)
	}
	return rows[0]
}

// newest reads a list that the API gives oldest first, and returns one page from its end, newest
// first. The query's "before" chooses an earlier page.
func newest[Row interface{ GetId() uint32 }](v *visit, read func(after uint32) (rows []Row, more bool)) (rows []Row, earlier bool) {
	before := number[uint32](v, "before")
	for after := uint32(0); ; {
		part, more := read(after)
		for _, row := range part {
			after = row.GetId()
			if before == 0 || after < before {
				rows = append(rows, row)
			}
		}
		if surplus := len(rows) - rowsPerPage; surplus > 0 {
			rows, earlier = rows[surplus:], true
		}
		if !more || len(part) == 0 {
			slices.Reverse(rows)
			return rows, earlier
		}
	}
}

// choice returns which of a page's two buttons was pressed.
func (v *visit) choice(one, other string) string {
	pressed := v.Field("do")
	if pressed != one && pressed != other {
		v.fail(connect.CodeInvalidArgument, "do: want %s or %s, got %.40q", one, other, pressed)
	}
	return pressed
}
