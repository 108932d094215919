package cluster

import (
	"github.com/joulecloud/joule/settlement/tlsca"
)

// createCertificates writes an authority into dir, and one certificate that all servers use.
func createCertificates(dir string) (tlsca.Files, error) {
	ca, err := tlsca.CreateCA(dir, "benchmark", tlsca.CAValidity)
	if err != nil {
		return tlsca.Files{}, err
	}
	cert, err := tlsca.CreateCert(dir, ca.CertFile, ca.KeyFile, tlsca.CertOptions{Name: "server", Validity: tlsca.CertValidity})
	if err != nil {
		return tlsca.Files{}, err
	}
	return tlsca.Files{CA: ca.CertFile, Cert: cert.CertFile, Key: cert.KeyFile}, nil
}
