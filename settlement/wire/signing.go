package wire

import (
	"crypto/ed25519"
	"crypto/sha256"
	"strconv"

	"lukechampine.com/blake3"
)

// What hosts sign begins with a text of its own, so that a signature made for
// one purpose is worthless for another.
const (
	batchContext1  = "joule usage batch v1\x00" // followed by the whole batch
	batchContext2  = "joule usage batch v2\x00" // followed by its SHA-256
	batchContext3  = "joule usage batch v3\x00" // followed by its BLAKE3
	requestContext = "joule host request v1\x00"
	sessionContext = "joule session v1\x00"
)

// BatchSigningBytes is what the host key signs for an encoded batch. Ed25519
// goes over what it signs with SHA-512, twice when signing: of the batch itself
// that would be most of a signature's cost.
func BatchSigningBytes(batch []byte) []byte {
	context, sum := batchContext3, [32]byte{}
	if isCompact(batch) {
		sum = blake3.Sum256(batch)
	} else {
		context, sum = batchContext2, sha256.Sum256(batch)
	}
	b := make([]byte, 0, len(context)+len(sum))
	b = append(b, context...)
	return append(b, sum[:]...)
}

func isCompact(batch []byte) bool {
	return len(batch) > 0 && batch[0] >= compactBatchVersion && batch[0] <= lastBatchVersion
}

// VerifyBatch reports whether the signature of an encoded batch is the key's.
// One over the batch itself counts too, for one without compact records: journals
// hold them.
//
// Go's own library checks it, though curve25519-voi takes half the time: that is
// not maintained, and by signatures suppliers are fined.
func VerifyBatch(key ed25519.PublicKey, batch, signature []byte) bool {
	if len(signature) != ed25519.SignatureSize {
		return false
	}
	return ed25519.Verify(key, BatchSigningBytes(batch), signature) ||
		!isCompact(batch) && ed25519.Verify(key, append([]byte(batchContext1), batch...), signature)
}

// ProbeAllocation is the allocation for which `joule doctor` asks a lease. There is none, so the
// refusal shows whether the server accepts the host's signature.
const ProbeAllocation = "joule-doctor"

// OpenLeaseBody is the canonical text of an OpenLease request, and of a CloseLease
// request that names the lease by what it was opened for. Each part is preceded by
// its length, so that no two requests share a text.
func OpenLeaseBody(allocID, task, invocation string) string {
	var b []byte
	for _, s := range []string{allocID, task, invocation} {
		b = strconv.AppendInt(b, int64(len(s)), 10)
		b = append(b, ':')
		b = append(b, s...)
		b = append(b, '\n')
	}
	return string(b)
}

// CloseLeaseBody is the canonical text of a CloseLease request with a lease's id.
func CloseLeaseBody(leaseID uint64) string { return strconv.FormatUint(leaseID, 10) }

// HostRequestSigningBytes is what the host key signs for a unary request.
// Neither method nor host may contain a zero byte.
func HostRequestSigningBytes(method, host string, unixMs int64, body string) []byte {
	b := make([]byte, 0, len(requestContext)+len(method)+len(host)+len(body)+24)
	b = append(b, requestContext...)
	b = append(b, method...)
	b = append(b, 0)
	b = append(b, host...)
	b = append(b, 0)
	b = strconv.AppendInt(b, unixMs, 10)
	b = append(b, 0)
	return append(b, body...)
}

// SessionSigningBytes is what the host key signs to prove itself in a session.
// nonce is 32 bytes, incarnation 16; host may not contain a zero byte.
func SessionSigningBytes(nonce []byte, host string, incarnation []byte) []byte {
	b := make([]byte, 0, len(sessionContext)+len(nonce)+len(host)+1+len(incarnation))
	b = append(b, sessionContext...)
	b = append(b, nonce...)
	b = append(b, host...)
	b = append(b, 0)
	return append(b, incarnation...)
}
