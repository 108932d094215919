package joulev1

import "fmt"

const (
	// AttestHeader, with any value, asks a gateway for an attestation of the exchange.
	AttestHeader = "Joule-Attest"
	// AttestationHeader has the attestation. It is a trailer, or a header if the response has no body.
	AttestationHeader = "Joule-Attestation"

	// EvidenceBytesMax bounds an encoded LeaseEvidence. Encrypted, it must fit into a Nomad variable.
	EvidenceBytesMax = 32 << 10
	// EvidenceAnswersMax bounds the answers of a LeaseEvidence.
	EvidenceAnswersMax = 8
)

// DescribeBody shows people the beginning of a body in a CheckedAnswer, or its hash if it was left out.
func DescribeBody(body, sha256 []byte) string {
	const shown = 200
	switch {
	case body == nil && len(sha256) == 0:
		return "unknown: the task answered before the body had arrived"
	case body == nil:
		return fmt.Sprintf("left out; its SHA-256 is %x", sha256)
	case len(body) > shown:
		return fmt.Sprintf("%q… (%d bytes)", body[:shown], len(body))
	}
	return fmt.Sprintf("%q", body)
}
