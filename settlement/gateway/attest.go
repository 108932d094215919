package gateway

import (
	"crypto/sha256"
	"hash"
	"io"
	"net/http"
	"strings"
	"sync"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/attest"
)

// attestedTextMax bounds the method, URI and content type of an attestation. Clients limit the size of trailers.
const attestedTextMax = 1024

// attestation follows one exchange whose client has asked for the gateway's word on it.
type attestation struct {
	key       attest.Key
	statement *joulev1.Attestation
	request   *hashedBody // nil: the request has no body
}

// attestationKey returns the key that the servers have sent, or nil.
func (t *Table) attestationKey() attest.Key {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.attestKey
}

// beginAttestation starts to hash a request that asks for an attestation. It returns nil for other
// requests, and if the gateway can't attest.
func (t *Table) beginAttestation(r *http.Request) *attestation {
	if r.Header.Get(joulev1.AttestHeader) == "" {
		return nil
	}
	statement := &joulev1.Attestation{
		Method:      r.Method,
		Uri:         strings.ToValidUTF8(r.URL.RequestURI(), "?"),
		ContentType: strings.ToValidUTF8(r.Header.Get("Content-Type"), "?"),
	}
	key := t.attestationKey()
	if key == nil || len(statement.Method)+len(statement.Uri)+len(statement.ContentType) > attestedTextMax {
		return nil
	}
	r.Header.Del(joulev1.AttestHeader) // the task must not learn which of its answers can be shown
	r.Header.Del("Accept-Encoding")    // the hash must be that of the body which the client ends up with
	a := &attestation{key: key, statement: statement}
	if r.ContentLength != 0 { // nobody reads an empty body
		a.request = &hashedBody{ReadCloser: r.Body, length: r.ContentLength, hash: sha256.New()}
		r.Body = a.request
	}
	return a
}

// attach makes a response end with its attestation. a may be nil.
func (a *attestation) attach(resp *http.Response, lease uint64) {
	resp.Header.Del(joulev1.AttestationHeader) // only the gateway may set it
	if a == nil || resp.StatusCode == http.StatusSwitchingProtocols {
		return
	}
	a.statement.LeaseId, a.statement.Status = lease, uint32(resp.StatusCode)
	bodiless := resp.StatusCode == http.StatusNoContent || resp.StatusCode == http.StatusNotModified || a.statement.Method == http.MethodHead
	if bodiless || resp.ContentLength == 0 {
		a.sign(resp.Header, sha256.New().Sum(nil))
		return
	}
	resp.Header.Del("Content-Length") // HTTP/1.1 has trailers only after chunks
	if resp.Trailer == nil {
		resp.Trailer = http.Header{}
	}
	resp.Trailer[joulev1.AttestationHeader] = nil
	resp.Body = &hashedBody{ReadCloser: resp.Body, length: -1, hash: sha256.New(), atEnd: func(sum []byte) { a.sign(resp.Trailer, sum) }}
}

func (a *attestation) sign(into http.Header, responseSum []byte) {
	a.statement.RequestSha256, a.statement.ResponseSha256 = a.request.sum(), responseSum
	text, err := a.key.Sign(a.statement)
	if err == nil { // it fails only for invalid UTF-8, which beginAttestation has replaced
		into.Set(joulev1.AttestationHeader, text)
	}
}

// hashedBody hashes what is read from a body.
type hashedBody struct {
	io.ReadCloser
	length int64            // -1: unknown
	atEnd  func(sum []byte) // may be nil

	mu    sync.Mutex
	hash  hash.Hash
	read  int64
	ended bool
}

func (b *hashedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.mu.Lock()
	b.hash.Write(p[:n])
	b.read += int64(n)
	b.ended = b.ended || err == io.EOF || b.read == b.length
	b.mu.Unlock()
	if err == io.EOF && b.atEnd != nil {
		b.atEnd(b.sum())
	}
	return n, err
}

// sum returns the hash of the whole body, or nil while some of it is unread. A nil b is an empty body.
func (b *hashedBody) sum() []byte {
	if b == nil {
		return sha256.New().Sum(nil)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.ended {
		return nil
	}
	return b.hash.Sum(nil)
}
