package dashboard_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"io"
	"log/slog"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/daemon"
	"github.com/joulecloud/joule/settlement/loopback"
	"github.com/joulecloud/joule/settlement/tlsca"
	"github.com/joulecloud/joule/tools/sampledata"
)

// site is a real server with TLS, whose Nomad is away. TestDashboardTour in cli/e2e has one with Nomad.
type site struct {
	*testing.T
	url, caFile string
	api         joulev1connect.SettlementServiceClient // as the local operator
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func withHistory(cfg *daemon.Config) {
	var keys []ed25519.PrivateKey
	for range sampledata.Hosts {
		_, key, err := ed25519.GenerateKey(nil)
		keys = append(keys, must(key, err))
	}
	must(0, sampledata.Write(context.Background(), cfg.DataDir, cfg.Name, keys))
}

func newSite(t *testing.T, changes ...func(*daemon.Config)) *site {
	t.Parallel()
	dir, cfg := t.TempDir(), daemon.Default()
	s := &site{T: t, caFile: filepath.Join(dir, tlsca.CAFile)}
	must(tlsca.CreateCA(dir, "test", 1000*24*time.Hour))
	cert := must(tlsca.CreateCert(dir, s.caFile, filepath.Join(dir, tlsca.CAKeyFile), tlsca.CertOptions{Name: "s1", DNS: []string{"localhost"}, Validity: 365 * 24 * time.Hour}))
	cfg.Name, cfg.DataDir, cfg.CertFile, cfg.KeyFile = "s1", filepath.Join(dir, "data"), cert.CertFile, cert.KeyFile
	cfg.Listen, cfg.RaftAddr, cfg.Nomad = must(loopback.Reserve()), must(loopback.Reserve()), "http://"+must(loopback.Reserve())
	for _, change := range changes {
		change(&cfg)
	}
	ready, ended := make(chan struct{}), make(chan error, 1)
	go func() {
		log := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError}))
		ended <- daemon.Run(t.Context(), cfg, "test", log, func(string) { close(ready) })
	}()
	select {
	case <-ready:
	case err := <-ended:
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	s.url = "https://" + strings.Replace(cfg.Listen, "127.0.0.1", "localhost", 1)
	s.api = must(client.Dial(s.url, s.caFile))
	return s
}

// grant gives a person named after the role access, and returns the token.
func (s *site) grant(role, subject string) string {
	token := rand.Text()
	hash := sha256.Sum256([]byte(token))
	must(s.api.GrantAccess(s.Context(), &joulev1.GrantAccessRequest{Key: token, Name: role, Role: role, Subject: subject, Credentials: &joulev1.Credentials{TokenSha256: hash[:]}}))
	return token
}

// browser keeps cookies and follows redirects within the site. It runs no scripts.
type browser struct {
	*site
	*http.Client
}

func (s *site) newBrowser() browser {
	b := browser{s, must(client.HTTPClient(s.url, s.caFile))}
	b.Jar = must(cookiejar.New(nil))
	b.CheckRedirect = func(r *http.Request, _ []*http.Request) error {
		if !strings.HasPrefix(r.URL.String(), s.url+"/") {
			s.Errorf("redirected to %s", r.URL)
			return http.ErrUseLastResponse
		}
		return nil
	}
	return b
}

func (s *site) signIn(role, subject string) browser {
	s.Helper()
	b := s.newBrowser()
	b.post("/sign-in", "token", s.grant(role, subject)).has(http.StatusOK, ">"+role+"</a>")
	return b
}

type answer struct {
	t *testing.T
	*http.Response
	text string
}

func (b browser) send(r *http.Request) answer {
	resp := must(b.Do(r))
	return answer{b.T, resp, must(string(must(io.ReadAll(resp.Body))), resp.Body.Close())}
}

func (b browser) request(method, path string, fields ...string) *http.Request {
	form := url.Values{}
	for i := 0; i < len(fields); i += 2 {
		form.Set(fields[i], fields[i+1])
	}
	r := must(http.NewRequestWithContext(b.Context(), method, b.url+path, strings.NewReader(form.Encode())))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	return r
}

func (b browser) get(path string) answer { return b.send(b.request(http.MethodGet, path)) }

// post sends pairs of name and value, with a new idempotency key unless they have one.
func (b browser) post(path string, fields ...string) answer {
	return b.send(b.request(http.MethodPost, path, append([]string{"key", rand.Text()}, fields...)...))
}

func (a answer) has(status int, text string) answer {
	a.t.Helper()
	if a.StatusCode != status || !strings.Contains(a.text, text) {
		_, main, _ := strings.Cut(a.text, "<main")
		a.t.Errorf("%s: got %d, want %d with %q:\n%.1500s", a.Request.URL.RequestURI(), a.StatusCode, status, text, main)
	}
	return a
}
