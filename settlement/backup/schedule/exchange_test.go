package schedule

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/memorys3"
)

func bucketAt(url string) *S3 {
	return &S3{Endpoint: url, Region: "us-east-1", Bucket: "backups", AccessKey: "id", SecretKey: func() (string, error) { return "secret", nil }}
}

func TestPartsAreEqualAndHaveSignedChecksums(t *testing.T) {
	fake := memorys3.New()
	var sizes []int
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut {
			body, _ := io.ReadAll(r.Body)
			sum := md5.Sum(body)
			if r.Header.Get("Content-MD5") != base64.StdEncoding.EncodeToString(sum[:]) || !strings.Contains(r.Header.Get("Authorization"), "content-md5;") {
				t.Errorf("a part has the headers %q", r.Header)
			}
			sizes, r.Body = append(sizes, len(body)), io.NopCloser(bytes.NewReader(body))
		}
		fake.ServeHTTP(w, r)
	}))
	defer server.Close()
	s := bucketAt(server.URL)
	err := s.Put(t.Context(), "a", bytes.NewReader(make([]byte, 2*firstPartBytes+1)))
	if err != nil || !slices.Equal(sizes, []int{firstPartBytes, firstPartBytes, 1}) {
		t.Errorf("got parts of %d, %v", sizes, err)
	}
	s.largest.Store(partsMax * firstPartBytes)
	if got := s.partBytes(); got != 4*firstPartBytes {
		t.Errorf("after an upload that had too many parts, they have %d bytes", got)
	}
}

func TestAStalledReadEnds(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}))
	defer server.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	r, err := bucketAt(server.URL).Open(ctx, "a")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.Close() }()
	r.(*watchedBody).patience = time.Millisecond
	if _, err := io.ReadAll(r); !errors.Is(err, errStalled) {
		t.Errorf("got %v", err)
	}
}
