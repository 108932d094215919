package gateway

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
)

// affinityCookie names the task that a browser stays with.
const affinityCookie = "joule-task"

// preferred returns the lease in a request's cookie, or 0.
func preferred(r *http.Request) uint64 {
	if !slices.ContainsFunc(r.Header["Cookie"], func(c string) bool { return strings.Contains(c, affinityCookie) }) {
		return 0 // spares parsing the others
	}
	cookies := r.CookiesNamed(affinityCookie)
	if len(cookies) == 0 {
		return 0
	}
	// A browser may have a partitioned cookie and an ordinary one. It sends the newer one last.
	lease, _ := strconv.ParseUint(cookies[len(cookies)-1].Value, 10, 64)
	return lease
}

// stickyCookie makes a browser stay with a lease. Pages of other sites send a cookie only
// if it has SameSite=None and, where third-party cookies are blocked, Partitioned. Browsers
// accept both over HTTPS alone.
func stickyCookie(lease uint64, https bool) *http.Cookie {
	c := &http.Cookie{Name: affinityCookie, Value: strconv.FormatUint(lease, 10), Path: "/", HttpOnly: true, SameSite: http.SameSiteLaxMode}
	if https {
		c.Secure, c.SameSite, c.Partitioned = true, http.SameSiteNoneMode, true
	}
	return c
}
