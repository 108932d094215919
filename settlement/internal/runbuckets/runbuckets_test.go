package runbuckets

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/memorys3"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

var loopback = []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}

// serve starts a bucket that checks signatures, but answers some requests with a fixed status.
func serve(t *testing.T, status int, matches func(*http.Request) bool) Target {
	key := bucket.Key{Region: "r", ID: "id", Secret: "secret"}
	s3 := memorys3.New()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case matches(r):
			w.WriteHeader(status)
		case r.Header.Get("Authorization") != "" || key.HasPresigned(r, time.Now()):
			s3.ServeHTTP(w, r)
		default:
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	t.Cleanup(server.Close)
	key.Endpoint = server.URL
	return Target{Key: key, At: bucket.Location{Bucket: "lab", Prefix: "a run+/"}, IsWritten: true}
}

func TestVerdicts(t *testing.T) {
	for want, target := range map[string]Target{
		"<nil>":             serve(t, http.StatusForbidden, func(r *http.Request) bool { return r.Method == http.MethodDelete }),
		"the key must read": serve(t, http.StatusForbidden, func(r *http.Request) bool { return r.Method == http.MethodGet }),
		"copies other objects": serve(t, http.StatusOK, func(r *http.Request) bool {
			return r.URL.Query().Has("partNumber") && r.Header.Get("X-Amz-Copy-Source") != ""
		}),
		"an expired signature": serve(t, http.StatusOK, func(r *http.Request) bool {
			at, err := time.Parse("20060102T150405Z", r.URL.Query().Get("X-Amz-Date"))
			return err == nil && time.Since(at) > bucket.SignatureLife
		}),
	} {
		_, err := (&Probes{Allowed: loopback}).Guards(t.Context(), target, time.Hour)
		if !strings.Contains(fmt.Sprint(err), want) || errors.Is(err, ErrNoResult) {
			t.Errorf("got %v, want the verdict %q", err, want)
		}
	}
}

func TestOnlyAllowedAddressesAreProbedAndOnlyOnce(t *testing.T) {
	var requests atomic.Int64
	target := serve(t, http.StatusForbidden, func(r *http.Request) bool {
		requests.Add(1)
		return r.Method != http.MethodGet
	})
	target.IsWritten = false
	if _, err := new(Probes).Guards(t.Context(), target, time.Hour); !errors.Is(err, errNotPublic) || requests.Load() > 0 {
		t.Errorf("got %v after %d requests", err, requests.Load())
	}
	p := &Probes{Allowed: loopback}
	testkit.Must(p.Guards(t.Context(), target, time.Hour))
	requests.Store(0)
	if testkit.Must(p.Guards(t.Context(), target, time.Hour)).AreNeeded() || requests.Load() > 0 {
		t.Errorf("a strict bucket has got guards, or %d more requests", requests.Load())
	}
}

func TestABucketThatIsDownIsProbedAgain(t *testing.T) {
	var isUp atomic.Bool
	target := serve(t, http.StatusServiceUnavailable, func(*http.Request) bool { return !isUp.Load() })
	p := &Probes{Allowed: loopback}
	for _, patience := range []time.Duration{time.Hour, 0} {
		if _, err := p.Guards(t.Context(), target, patience); err == nil || errors.Is(err, ErrNoResult) != (patience > 0) {
			t.Errorf("with a patience of %v: got %v", patience, err)
		}
	}
	isUp.Store(true)
	p.results[target.id()].ended = time.Now().Add(-2 * repeatAfter)
	testkit.Must(p.Guards(t.Context(), target, 0))

	isUp.Store(false)
	p.results[target.id()].used = time.Now().Add(-12 * time.Hour)
	if _, err := p.Guards(t.Context(), target, 0); err != nil {
		t.Errorf("the end of a long run depends on another probe: %v", err)
	}
}

func TestABucketThatOnlyHostsReachCanBeRead(t *testing.T) {
	closed := httptest.NewServer(nil)
	closed.Close()
	key := bucket.Key{Endpoint: closed.URL, Region: "r", ID: "id", Secret: "secret"}
	for remedy, p := range map[string]*Probes{"bucket_networks": {}, "without a proxy": {Allowed: loopback}} {
		list := func(area string, sendsGuards bool) (*joulev1.SignedBucketRequest, error) {
			grant := bucket.Grant{Areas: bucket.Areas{area: {Bucket: "lab"}}, SendsGuards: sendsGuards}
			grant.Guards = func(at bucket.Location, isWritten bool) (bucket.Guards, error) {
				return p.Guards(t.Context(), Target{key, at, isWritten}, time.Hour)
			}
			return grant.Sign(&key, &joulev1.BucketRequest{Area: area, Operation: joulev1.BucketOperation_BUCKET_OPERATION_LIST}, time.Now())
		}
		for range 2 { // the second time, the probe is being repeated
			signed, err := list(bucket.In, true)
			if !strings.Contains(signed.GetUrl(), "x-forwarded-host%3Bx-forwarded-prefix") {
				t.Errorf("got %v, %v, want a signature with both guards", signed, err)
			}
			for _, r := range p.results {
				<-r.done
				r.ended = time.Time{}
			}
		}
		for area, sendsGuards := range map[string]bool{bucket.In: false, bucket.Out: true, bucket.Checkpoint: true} {
			if _, err := list(area, sendsGuards); !strings.Contains(fmt.Sprint(err), remedy) {
				t.Errorf("%s: got %v, want %q", area, err, remedy)
			}
		}
	}
}

func TestAnotherServicesAnswerIsNotQuoted(t *testing.T) {
	for _, answer := range []string{"private-banner\r\n", "HTTP/1.0 200 OK\r\n\r\n<private></page>"} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			conn, _, err := http.NewResponseController(w).Hijack()
			if err == nil {
				_, _ = conn.Write([]byte(answer))
				_ = conn.Close()
			}
		}))
		t.Cleanup(server.Close)
		target := Target{Key: bucket.Key{Endpoint: server.URL}, At: bucket.Location{Bucket: "lab"}, IsWritten: true}
		_, err := (&Probes{Allowed: loopback}).Guards(t.Context(), target, 0)
		if err == nil || strings.Contains(err.Error(), "private") {
			t.Errorf("got %v", err)
		}
	}
}
