// Package devbucket is an S3 server for trials and tests. It keeps its objects in memory.
package devbucket

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/memorys3"
)

// New returns a server for ServeTLS, and its certificate for host as PEM. The server checks the signatures in
// URLs. Other requests need only name the access key.
func New(host, key, secret string) (_ *http.Server, certificate []byte, _ error) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	// Older versions of pgBackRest look for an IP address among the DNS names.
	template := &x509.Certificate{Subject: pkix.Name{CommonName: host}, DNSNames: []string{host},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0), IsCA: true, BasicConstraintsValid: true}
	if ip := net.ParseIP(host); ip != nil {
		template.IPAddresses = []net.IP{ip}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &private.PublicKey, private)
	if err != nil {
		return nil, nil, err
	}
	s3 := memorys3.New()
	server := &http.Server{
		ReadHeaderTimeout: 10 * time.Second,
		ErrorLog:          log.New(io.Discard, "", 0),
		TLSConfig:         &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}},
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			presigned := (&bucket.Key{ID: key, Secret: secret}).HasPresigned(r, time.Now())
			if !presigned && !strings.Contains(r.Header.Get("Authorization"), "Credential="+key+"/") {
				http.Error(w, "unknown access key, or wrong signature", http.StatusForbidden)
				return
			}
			s3.ServeHTTP(w, r)
		}),
	}
	return server, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), nil
}
