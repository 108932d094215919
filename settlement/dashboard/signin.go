package dashboard

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"connectrpc.com/connect"

	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const signInPath = "/sign-in"

// sessionCookie returns the cookie without its value. Only plain HTTP to a loopback name gets the
// insecure form; under any other name, a proxy in front has ended TLS.
func sessionCookie(r *http.Request) *http.Cookie {
	c := &http.Cookie{Name: "__Host-joule", Path: "/", Secure: true, HttpOnly: true, SameSite: http.SameSiteStrictMode}
	if host := (&url.URL{Host: r.Host}).Hostname(); r.TLS == nil && (host == "localhost" || net.ParseIP(host).IsLoopback()) {
		c.Name, c.Secure = "joule", false
	}
	return c
}

func sessionSecret(r *http.Request) string {
	if c, err := r.Cookie(sessionCookie(r).Name); err == nil {
		return c.Value
	}
	return ""
}

func redirectToSignIn(w http.ResponseWriter, r *http.Request) {
	to := signInPath
	if r.URL.Path != "/" && r.URL.Path != "/sessions" {
		to += "?next=" + url.QueryEscape(r.URL.RequestURI())
	}
	http.Redirect(w, r, to, http.StatusSeeOther)
}

// localPath matches only addresses of this site: browsers take "//host" and "/\host" for another.
var localPath = regexp.MustCompile(`^/[a-z][\w./?=&%+,:@~-]*$`)

// afterSignIn is the page that the visitor wanted.
func (v *visit) afterSignIn() string { return cmp.Or(localPath.FindString(v.Field("next")), "/") }

func signInPage(v *visit, code string) page {
	return page{template: "sign-in", Title: "Sign in", data: data{"Code": code, "Next": v.afterSignIn(), "SignUp": v.cfg.SignUp != nil,
		// Browsers leave the cookie out when a link on another site leads here.
		"MaybeSignedIn": v.r.Header.Get("Sec-Fetch-Site") == "cross-site"}}
}

// showSignIn asks for a token, or for a click if the address has a link's code. Opening the link
// must not use it up, because chat and mail programs open links to preview them.
func (d *dashboard) showSignIn(w http.ResponseWriter, r *http.Request) {
	v := &visit{dashboard: d, r: r}
	v.writePage(w, http.StatusOK, signInPage(v, v.Field("code")))
}

// signIn exchanges a token or a link's code for a session.
func (d *dashboard) signIn(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), visitTimeout)
	defer cancel()
	v := &visit{dashboard: d, r: r}
	token := strings.Trim(cmp.Or(v.Field("code"), v.Field("token")), "\ufeff\u200b\"' ")
	if token == "" {
		v.fail(connect.CodeInvalidArgument, "token: missing")
	}
	v.ctx = caller{token: token, addr: r.RemoteAddr}.into(ctx)
	secret := access.NewWebSecret()
	hash := sha256.Sum256([]byte(secret))
	started := call(v, d.api.StartWebSession, &joulev1.StartWebSessionRequest{Key: rand.Text(), SecretSha256: hash[:], Browser: browserName(r.UserAgent())})
	if v.err != nil {
		v.Notice = messageOf(v.err)
		v.writePage(w, statusOf(v.err), signInPage(v, ""))
		return
	}
	cookie := sessionCookie(r)
	cookie.Value, cookie.MaxAge = secret, int((started.Session.ExpiresUnixMs-started.Session.StartedUnixMs)/time.Second.Milliseconds())
	http.SetCookie(w, cookie)
	http.Redirect(w, r, v.afterSignIn(), http.StatusSeeOther)
}

// browserName shortens a User-Agent to what lets people tell their sessions apart.
func browserName(userAgent string) string {
	first := func(marksAndNames ...string) string {
		for i := 0; i < len(marksAndNames); i += 2 {
			if strings.Contains(userAgent, marksAndNames[i]) {
				return marksAndNames[i+1]
			}
		}
		return ""
	}
	return first("Firefox/", "Firefox", "Edg/", "Edge", "Chrome/", "Chrome", "Safari/", "Safari", "", "A browser") +
		first("Android", " on Android", "iPhone", " on an iPhone", "Windows", " on Windows", "Macintosh", " on a Mac", "Linux", " on Linux")
}

func sessionsPage(v *visit) page {
	return page{template: "sessions", Title: "Sessions", data: data{
		"Name":     cmp.Or(v.Field("person"), v.Person.Name),
		"Sessions": call(v, v.api.ListWebSessions, &joulev1.ListWebSessionsRequest{Person: v.Field("person")}).Sessions,
	}}
}

func endSessions(v *visit) {
	call(v, v.api.EndWebSessions, &joulev1.EndWebSessionsRequest{Key: v.Field("key"), Person: v.Field("person"), SessionId: number[uint64](v, "session")})
}
