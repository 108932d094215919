package session

import (
	"crypto/tls"
	"crypto/x509"
	"errors"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// duplicateBackoffFactor multiplies the longest backoff while another machine uses this
// host's identity, which only a person can fix.
const duplicateBackoffFactor = 30

// isDuplicateHost reports whether a server refused this host because another machine has
// its name and key.
func isDuplicateHost(err error) bool {
	var refused *RefusedError
	return errors.As(err, &refused) && refused.Reason == joulev1.ErrorReason_ERROR_REASON_CONFLICT
}

// Refused returns why the host has no session, and so isn't paid: a server's refusal or an
// untrusted certificate. It returns "" if a server is connected, or if all are merely
// unreachable.
func (s *Sessions) Refused() string {
	why := ""
	for _, st := range s.Status() {
		var refused *RefusedError
		switch {
		case st.Connected:
			return ""
		case why != "":
		case errors.As(st.Err, &refused):
			why = refused.Message
		default:
			why = certificateProblem(st.Err)
		}
	}
	return why
}

// certificateProblem explains a failed verification of a server's certificate, and returns
// "" for other errors. A clock that is years off, as after a boot without a battery, shows
// up here.
func certificateProblem(err error) string {
	var unverified *tls.CertificateVerificationError
	var invalid x509.CertificateInvalidError
	switch {
	case !errors.As(err, &unverified):
		return ""
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return "by this host's clock the servers' certificates aren't valid: put the clock right, or have the operator renew them"
	}
	return "the servers' certificates aren't trusted: ca_file must have the certificate of the operator's authority"
}
