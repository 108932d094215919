package mapper

import (
	"net/http"
	"testing"

	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func TestEvidenceFitsIntoAReport(t *testing.T) {
	attested := func(text string) http.Header { return http.Header{joulev1.AttestationHeader: {text}} }
	large := make([]byte, joulev1.EvidenceBytesMax*2/3)
	caught := Caught{Exchanges: []Exchange{
		{Header: attested("empty answer"), Request: large, Agreed: []byte("1")},
		{Request: []byte("not attested")},
		{Trailer: attested("large request"), Request: large, Response: []byte("2"), Agreed: []byte("3")},
	}}
	want := &joulev1.LeaseEvidence{Answers: []*joulev1.WrongAnswer{
		{Attestation: "empty answer", Request: large, Response: []byte{}, Expected: []byte("1")},
		{Attestation: "large request", Response: []byte("2"), Expected: []byte("3")},
	}}
	if got := caught.Evidence(); !proto.Equal(got, want) {
		t.Errorf("got %.300v", got)
	}
}
