package mapper

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Evidence returns the exchanges that a gateway has attested. It leaves out the bodies that don't fit into a report,
// since the attestations have their hashes.
func (c *Caught) Evidence() *joulev1.LeaseEvidence {
	evidence := &joulev1.LeaseEvidence{}
	var attested []Exchange
	for _, e := range c.Exchanges {
		attestation := cmp.Or(e.Trailer.Get(joulev1.AttestationHeader), e.Header.Get(joulev1.AttestationHeader))
		if attestation != "" {
			attested = append(attested, e)
			evidence.Answers = append(evidence.Answers, &joulev1.WrongAnswer{Attestation: attestation})
		}
	}
	include := func(field *[]byte, body []byte) {
		*field = append([]byte{}, body...) // nil would mean that it is left out
		if proto.Size(evidence) > joulev1.EvidenceBytesMax {
			*field = nil
		}
	}
	for i, e := range attested {
		answer := evidence.Answers[i]
		include(&answer.Request, e.Request)
		include(&answer.Response, e.Response)
		include(&answer.Expected, e.Agreed)
	}
	return evidence
}
