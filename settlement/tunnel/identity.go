package tunnel

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"time"
)

// Protocol is the name by which a TLS client asks for a tunnel, so that a gateway can
// have users and hosts on one port.
const Protocol = "joule-tunnel/1"

// certificate wraps a key in a self-signed certificate. Only the key matters, and the
// settlement servers vouch for it. The dates allow any time, since hosts' clocks may be
// wrong.
func certificate(key ed25519.PrivateKey) (tls.Certificate, error) {
	if len(key) != ed25519.PrivateKeySize {
		return tls.Certificate{}, fmt.Errorf("key: want an Ed25519 private key of %d bytes, got %d", ed25519.PrivateKeySize, len(key))
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "joule tunnel"},
		NotBefore: time.Unix(0, 0), NotAfter: time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("make certificate: %w", err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}

// peerKey is the key that the other end has proven to have.
func peerKey(cs tls.ConnectionState) (ed25519.PublicKey, error) {
	if cs.NegotiatedProtocol != Protocol {
		return nil, fmt.Errorf("it doesn't speak %s", Protocol)
	}
	if len(cs.PeerCertificates) == 0 {
		return nil, errors.New("it shows no certificate")
	}
	key, ok := cs.PeerCertificates[0].PublicKey.(ed25519.PublicKey)
	if !ok {
		return nil, fmt.Errorf("its certificate has a key of type %T, want Ed25519", cs.PeerCertificates[0].PublicKey)
	}
	return key, nil
}

// gatewayTLS accepts any client key. The gateway checks the key after the handshake, when
// it can send the reason for a refusal.
func gatewayTLS(key ed25519.PrivateKey) (*tls.Config, error) {
	cert, err := certificate(key)
	return &tls.Config{Certificates: []tls.Certificate{cert}, MinVersion: tls.VersionTLS13, NextProtos: []string{Protocol}, DynamicRecordSizingDisabled: true,
		ClientAuth: tls.RequireAnyClientCert, SessionTicketsDisabled: true}, err
}

// hostTLS accepts only the gateway with the given key.
func hostTLS(key ed25519.PrivateKey, gateway ed25519.PublicKey) (*tls.Config, error) {
	cert, err := certificate(key)
	return &tls.Config{Certificates: []tls.Certificate{cert}, MinVersion: tls.VersionTLS13, NextProtos: []string{Protocol}, DynamicRecordSizingDisabled: true,
		InsecureSkipVerify: true, // no name, no authority: VerifyConnection compares the key
		VerifyConnection: func(cs tls.ConnectionState) error {
			got, err := peerKey(cs)
			if err == nil && !gateway.Equal(got) {
				err = errors.New("its key is not the gateway's")
			}
			return err
		}}, err
}
