package dashboard_test

import (
	"bufio"
	"crypto/sha256"
	"encoding/csv"
	"html"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/daemon"
	"github.com/joulecloud/joule/tools/sampledata"
)

var (
	localLink = regexp.MustCompile(`(?:href|src)="(/[^"#]*)`)
	// variable matches what differs between links to the same kind of page.
	variable = regexp.MustCompile(`\d+|[?&](month|by)=[^&]*`)
)

// crawl follows one link of each kind from the home page on, and returns how many there were.
func (b browser) crawl() int {
	b.Helper()
	seen := map[string]bool{"/capacity": true} // which needs Nomad
	for queue := []string{"/"}; len(queue) > 0; queue = queue[1:] {
		a := b.getOnceSealed(queue[0]).has(http.StatusOK, "")
		if !strings.HasPrefix(a.Header.Get("Content-Type"), "text/html") {
			continue
		}
		for _, flaw := range []string{"<img", "ZgotmplZ", "&lt;nil&gt;", "NaN", `month">–`, "%!"} {
			if strings.Contains(a.text, flaw) {
				b.Errorf("%s has %q", queue[0], flaw)
			}
		}
		for _, m := range localLink.FindAllStringSubmatch(a.text, -1) {
			link := html.UnescapeString(m[1])
			if kind := variable.ReplaceAllString(link, ""); !seen[kind] {
				seen[kind], queue = true, append(queue, link)
			}
		}
	}
	return len(seen)
}

func TestEveryLinkWorksWithoutScripts(t *testing.T) {
	s := newSite(t, withHistory)
	for _, c := range []struct {
		role, subject string
		pages         int
	}{{"customer", "orbit", 20}, {"supplier", "home-lab", 18}, {"operator", "", 60}, {"auditor", "", 60}, {"cashier", "", 8}} {
		if got := s.signIn(c.role, c.subject).crawl(); got < c.pages {
			t.Errorf("the %s found %d kinds of pages, want at least %d", c.role, got, c.pages)
		}
	}
}

func TestPagesOfANewCluster(t *testing.T) {
	s := newSite(t)
	b := s.signIn("operator", "")
	b.crawl()
	must(s.api.CreateCustomer(t.Context(), &joulev1.CreateCustomerRequest{Key: "c", Name: "c", Namespace: "c", PayIn: joulev1.Currency_CURRENCY_JOULE}))
	must(s.api.CreateSupplier(t.Context(), &joulev1.CreateSupplierRequest{Key: "s", Name: "s"}))
	must(s.api.EnrollHost(t.Context(), &joulev1.EnrollHostRequest{Key: "h", Name: "h", Supplier: "s", Class: "crowd", PublicKey: []byte(strings.Repeat("k", 32))}))
	b.crawl()
	if a := b.get("/customers/c").has(http.StatusOK, "0\u00a0JOULE left"); strings.Contains(a.text, "Add money</a>") {
		t.Error("Add money is offered without add_money_url")
	}
	b.get("/capacity").has(http.StatusServiceUnavailable, "Nomad")
}

func TestVisitorsHaveTheirOwnRights(t *testing.T) {
	s := newSite(t, withHistory)
	customer, supplier, auditor := s.signIn("customer", "orbit"), s.signIn("supplier", "west-dc"), s.signIn("auditor", "")
	for _, path := range []string{"/customers/acme", "/customers/acme/jobs", "/customers/acme/job?name=chat", "/customers/acme/bills/2026-12", "/suppliers/home-lab",
		"/suppliers/home-lab/hosts", "/suppliers/home-lab/payouts", "/suppliers/home-lab/stake", "/suppliers/west-dc/hosts/desk-1", "/leases/2", "/fines/1", "/withdrawals/1",
		"/orders", "/orders/1", "/servers", "/search?q=acme", "/sessions?person=auditor",
		"/customers/acme/runs", "/customers/acme/run?name=train", "/customers/acme/volumes"} {
		for _, b := range []browser{customer, supplier} {
			if got := b.get(path).StatusCode; got != http.StatusForbidden && got != http.StatusNotFound {
				t.Errorf("%s of somebody else: %d", path, got)
			}
		}
		s.newBrowser().get(path).has(http.StatusOK, "Sign in to Joule")
	}
	auditor.get("/report?by=supplier").has(http.StatusOK, `<a href="/suppliers/home-lab">`)
	if a := customer.get("/report?by=customer&csv=excel").has(http.StatusOK, "orbit"); strings.Contains(a.text, "acme") {
		t.Errorf("a customer's report has another customer:\n%s", a.text)
	}
	supplier.post("/suppliers/home-lab/payouts", "amount", "1", "to", "mine").has(http.StatusForbidden, "not yours")
	auditor.post("/fines/1", "do", "void", "why", "x").has(http.StatusForbidden, "not for auditors")

	operator := s.signIn("operator", "")
	for _, do := range []string{"stop", "scale", "rollback"} {
		operator.post("/customers/acme/job?name=chat", "do", do).has(http.StatusForbidden, "the customer can change its apps")
		if got := customer.post("/customers/acme/job?name=chat", "do", do).StatusCode; got != http.StatusForbidden && got != http.StatusNotFound {
			t.Errorf("%s of another customer's app: %d", do, got)
		}
	}
}

func TestOnlyItsCustomerChangesARun(t *testing.T) {
	s := newSite(t, withHistory)
	customer, operator := s.signIn("customer", "orbit"), s.signIn("operator", "")
	for _, do := range []string{"stop", "retry"} {
		customer.post("/customers/acme/run?name=train", "do", do).has(http.StatusForbidden, "not yours")
		foreign := customer.request(http.MethodPost, "/customers/orbit/run?name=train", "do", do)
		foreign.Header.Set("Sec-Fetch-Site", "same-site")
		customer.send(foreign).has(http.StatusForbidden, "cross-origin")
	}
	operator.get("/customers/acme/runs").has(http.StatusOK, "Nomad")
	operator.get("/customers/acme/volumes").has(http.StatusOK, "no bucket for volumes")
}

func TestFormsAndFiles(t *testing.T) {
	s := newSite(t, withHistory)
	supplier, operator := s.signIn("supplier", "home-lab"), s.signIn("operator", "")
	const payouts = "/suppliers/home-lab/payouts"
	supplier.post(payouts, "amount", "1,5", "to", `"kept"`).has(http.StatusBadRequest, "Amount: ").has(http.StatusBadRequest, `value="&#34;kept&#34;"`)
	supplier.post(payouts, "amount", "1", "to", strings.Repeat("x", 70_000)).has(http.StatusBadRequest, "too large")
	foreign := supplier.request(http.MethodPost, payouts, "key", "foreign", "amount", "1", "to", "thief")
	foreign.Header.Set("Sec-Fetch-Site", "same-site") // as a customer's service below the operator's domain
	supplier.send(foreign).has(http.StatusForbidden, "cross-origin")
	for range 2 {
		supplier.post(payouts, "key", "double-click", "amount", " 2.5 ", "to", "wallet").has(http.StatusOK, "waits to be paid")
	}
	if got := must(s.api.ListWithdrawals(t.Context(), &joulev1.ListWithdrawalsRequest{OpenOnly: true})).Withdrawals; len(got) != 1 || got[0].Amount != 2_500_000_000 {
		t.Errorf("open withdrawals: %v, want one of 2.5 JOULE", got)
	}
	operator.post("/withdrawals/2", "why", "no button").has(http.StatusBadRequest, "want confirm or fail")
	operator.post("/withdrawals/2", "do", "fail", "why", "no such wallet").has(http.StatusOK, "not paid")

	must(s.api.SetPayoutAddress(t.Context(), &joulev1.SetPayoutAddressRequest{Key: "address", Party: joulev1.Party_PARTY_SUPPLIER, Name: "home-lab", Currency: joulev1.Currency_CURRENCY_JOULE, To: "remembered"}))
	supplier.post(payouts, "amount", "1", "to", "typo").has(http.StatusOK, "Cancel payout 3").has(http.StatusOK, `value="remembered"`)
	supplier.post(payouts, "cancel", "3").has(http.StatusOK, "cancelled")
	supplier.post(payouts, "amount", "1", "to", "wallet")
	operator.post("/withdrawals/4", "do", "claim").has(http.StatusOK, "being paid")

	must(s.api.SetApprovals(t.Context(), &joulev1.SetApprovalsRequest{Key: "two", Policy: &joulev1.ApprovalPolicy{Operators: 2}}))
	waits := operator.post("/fines/1", "do", "void", "why", "our fault").has(http.StatusOK, "You have already approved")
	operator.post(waits.Request.URL.Path, "do", "refuse", "why", "it wasn't").has(http.StatusOK, "is refused")

	file := supplier.get("/suppliers/home-lab/report?by=job&csv=excel").has(http.StatusOK, "render")
	if cells := slices.Concat(must(csv.NewReader(strings.NewReader(strings.TrimPrefix(file.text, "\ufeff"))).ReadAll())...); !slices.Contains(cells, "'"+sampledata.HostileJob) {
		t.Errorf("a job's name isn't marked as text:\n%s", file.text)
	}
	for path, value := range map[string]string{"/leases/x1": "x1", "/fines/4294967297": "4294967297", "/hosts?after=-1": "-1", "/report?by=colour": "colour",
		"/report?csv=pdf": "pdf", "/report?month=2026-13": "2026-13", "/customers/acme/bills/May": "May", "/search?q=%ff": "UTF-8", "/customers/%ff": "UTF-8", "/search?q=%zz": "%zz"} {
		operator.get(path).has(http.StatusBadRequest, value)
	}
}

func TestSignIn(t *testing.T) {
	s := newSite(t)
	token, code := s.grant("auditor", ""), access.NewSignInCode()
	hash := sha256.Sum256([]byte(code))
	must(s.api.CreateSignInLink(t.Context(), &joulev1.CreateSignInLinkRequest{Key: "link", CodeSha256: hash[:]}))
	b := s.newBrowser()
	if policy := b.get("/sign-in?code="+code).has(http.StatusOK, "works once").Header.Get("Content-Security-Policy"); policy == "" || strings.Contains(policy, "unsafe") {
		t.Errorf("content security policy: %q", policy)
	}
	cookie := b.post("/sign-in", "code", code, "next", "/servers").has(http.StatusOK, "<title>Servers").Request.Response.Cookies()[0]
	if cookie.Name != "__Host-joule" || !cookie.Secure || !cookie.HttpOnly || cookie.SameSite != http.SameSiteStrictMode || cookie.MaxAge != 12*3600 {
		t.Errorf("cookie: %s", cookie)
	}
	s.newBrowser().post("/sign-in", "code", code).has(http.StatusUnauthorized, "link")
	s.newBrowser().post("/sign-in", "token", "wrong").has(http.StatusUnauthorized, "not known")
	s.newBrowser().post("/sign-in").has(http.StatusBadRequest, "missing")
	b.post("/sessions").has(http.StatusOK, "Sign in to Joule")
	for _, next := range []string{"//elsewhere.invalid", `/\elsewhere.invalid`, "https://elsewhere.invalid", "/\t/elsewhere.invalid", `/a/../\elsewhere.invalid`} {
		b.post("/sign-in", "token", "\ufeff"+token+"\r\n", "next", next).has(http.StatusOK, "<title>Overview")
	}
}

func TestStream(t *testing.T) {
	s := newSite(t)
	b := s.signIn("auditor", "")
	r := b.request(http.MethodGet, "/orders?by=%0Devent:%20signed-out%0D%0D.")
	r.Header.Set("Accept", "text/html, text/event-stream")
	lines := bufio.NewScanner(must(b.Do(r)).Body)
	await := func(text string) {
		t.Helper()
		for lines.Scan() && !strings.Contains(lines.Text(), "\r") {
			if strings.HasPrefix(lines.Text(), text) {
				return
			}
		}
		t.Fatalf("the stream has %q, want %q", lines.Text(), text)
	}
	await("data: <h1>No admin command waits")
	await("event: unchanged")
	s.grant("operator", "")
	must(s.api.SetApprovals(t.Context(), &joulev1.SetApprovalsRequest{Key: "two", Policy: &joulev1.ApprovalPolicy{Operators: 2}}))
	await(`data: <p class="lead">Rules, and money`)
	must(s.api.EndWebSessions(t.Context(), &joulev1.EndWebSessionsRequest{Key: "end", Person: "auditor"}))
	await("event: signed-out")
	b.send(r).has(http.StatusOK, "event: signed-out")
}

func TestTurnedOff(t *testing.T) {
	s := newSite(t, func(cfg *daemon.Config) { cfg.Dashboard = false })
	for _, path := range []string{"/", "/sign-in", "/static/joule.css"} {
		s.newBrowser().get(path).has(http.StatusNotFound, "")
	}
	s.newBrowser().get("/livez").has(http.StatusOK, "ok")
}
