package gateway

import (
	"bytes"
	"crypto/sha256"
	"io"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/attest"
)

var testAttestKey = attest.Key("the key that the servers send")

// attested posts a body, and returns the response's body and the text of its attestation.
func (f *fixture) attested(version, path, body string) (response []byte, attestation string) {
	f.t.Helper()
	client, base := f.clientOf(version)
	r := request(f.t.Context(), http.MethodPost, base, path, strings.NewReader(body))
	r.Header.Set(joulev1.AttestHeader, "1")
	r.Header.Set("Content-Type", "text/plain")
	resp, err := client.Do(r)
	if err != nil {
		f.t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	response, err = io.ReadAll(resp.Body)
	if err != nil {
		f.t.Fatal(err)
	}
	return response, resp.Header.Get(joulev1.AttestationHeader) + resp.Trailer.Get(joulev1.AttestationHeader)
}

func TestW12_TheGatewayAttestsWhichLeaseAnswered(t *testing.T) {
	f := one(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if asked := r.Header.Get(joulev1.AttestHeader) + r.Header.Get("Accept-Encoding"); asked != "" {
			t.Errorf("the task saw %q", asked)
		}
		w.Header().Set(joulev1.AttestationHeader, "forged")
		switch r.URL.Path {
		case "/empty":
		case "/no-content":
			w.WriteHeader(http.StatusNoContent)
		case "/forged-trailer":
			_, _ = w.Write(body)
			w.(http.Flusher).Flush()
			w.Header().Set(http.TrailerPrefix+joulev1.AttestationHeader, "forged")
		default:
			_, _ = w.Write(bytes.ToUpper(body))
		}
	})
	f.table.addView().apply(&joulev1.FollowResponse{AttestationKey: testAttestKey})
	for _, version := range []string{"HTTP/1.1", "HTTP/2"} {
		for path, status := range map[string]uint32{"/upper?n=1": 200, "/empty": 200, "/no-content": 204, "/forged-trailer": 200} {
			for _, body := range []string{"", "input", strings.Repeat("large ", 100_000)} {
				response, text := f.attested(version, path, body)
				in, out := sha256.Sum256([]byte(body)), sha256.Sum256(response)
				want := &joulev1.Attestation{LeaseId: 7, Method: "POST", Uri: path, ContentType: "text/plain", Status: status, RequestSha256: in[:], ResponseSha256: out[:]}
				got, err := testAttestKey.Verify(text)
				if err != nil || !proto.Equal(got, want) {
					t.Errorf("%s %s with %d bytes: got %v, %v; want %v", version, path, len(body), got, err, want)
				}
			}
		}
	}
}

func TestW12_NoAttestationWithoutAKeyOrARequest(t *testing.T) {
	f := one(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(joulev1.AttestationHeader, "forged")
		_, _ = io.WriteString(w, "answer")
	})
	if _, text := f.attested("HTTP/1.1", "/", ""); text != "" {
		t.Errorf("without a key: got %q", text)
	}
	f.table.addView().apply(&joulev1.FollowResponse{AttestationKey: testAttestKey})
	if got := f.withHeaders(); got.header.Get(joulev1.AttestationHeader) != "" || got.header.Get("Content-Length") != "6" {
		t.Errorf("without the request's header: got %v", got.header)
	}
}
