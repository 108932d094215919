package tlsca

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/joulecloud/joule/internal/atomicfile"
	"github.com/joulecloud/joule/settlement/textfile"
)

// Renew signs a certificate of this authority again, expired or not, with the same names. It keeps
// the key, so that one rename replaces the pair.
func Renew(certPEM []byte, caFile, caKeyFile string, validity time.Duration) (renewed []byte, notAfter time.Time, err error) {
	ca, caKey, err := loadCA(caFile, caKeyFile)
	if err != nil {
		return nil, notAfter, err
	}
	block, _ := pem.Decode(certPEM)
	if block == nil {
		return nil, notAfter, errors.New("that is no PEM certificate")
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return nil, notAfter, err
	}
	if cert.IsCA || cert.CheckSignatureFrom(ca) != nil {
		return nil, notAfter, fmt.Errorf("the certificate of %q is no server's of the authority in %s", cert.Subject.CommonName, caFile)
	}
	now := time.Now()
	cert.SerialNumber, cert.NotBefore, cert.NotAfter = serial(), now.Add(-backdate), now.Add(min(validity, ca.NotAfter.Sub(now)))
	der, err := x509.CreateCertificate(rand.Reader, cert, ca, cert.PublicKey, caKey)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), cert.NotAfter, err
}

// RenewIfDue renews the certificate in a file during the last third of CertValidity, and afterwards. It also
// does so if the certificate isn't valid yet, as when a wrong clock has been corrected. notAfter is zero if
// nothing was due. A certificate of another CA is never due.
func RenewIfDue(certFile, caFile, caKeyFile string) (notAfter time.Time, _ error) {
	certs, err := readCerts("cert", certFile)
	if err != nil {
		return notAfter, err
	}
	cas, err := readCerts("ca", caFile)
	if err != nil {
		return notAfter, err
	}
	cert, ca := certs[0], cas[0]
	endsSoon := time.Until(cert.NotAfter) < CertValidity/3 && cert.NotAfter.Before(ca.NotAfter.Add(-time.Minute))
	if !endsSoon && time.Now().After(cert.NotBefore) || cert.CheckSignatureFrom(ca) != nil {
		return notAfter, nil
	}
	renewed, notAfter, err := Renew(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw}), caFile, caKeyFile, CertValidity)
	if err != nil {
		return time.Time{}, err
	}
	return notAfter, Replace(certFile, renewed)
}

// CheckCAKey returns an error unless a file has the key of a CA, and only its owner can read it.
func CheckCAKey(caFile, caKeyFile string) error {
	_, _, err := loadCA(caFile, caKeyFile)
	return err
}

// CheckServer returns the certificate of a pair that the servers of the authority in caFile would accept.
func CheckServer(caFile string, certPEM, keyPEM []byte) (*x509.Certificate, error) {
	pool, err := ReadPool("ca", caFile)
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return nil, err
	}
	return pair.Leaf, checkLeaf(pair.Leaf, pool)
}

// Replace swaps a certificate's file in one step. It keeps the owner and mode, so that root can
// renew for a server that runs as another user.
func Replace(path string, certPEM []byte) error {
	old, err := os.Stat(path)
	if err != nil {
		return err
	}
	if text, _ := textfile.Read(path); bytes.Contains(text, []byte("PRIVATE KEY")) {
		return fmt.Errorf("%s has the key too: give that a file of its own", path)
	}
	return atomicfile.Fill(path, func(f *os.File) error {
		if _, err := f.Write(certPEM); err != nil {
			return err
		}
		return copyRights(f, old)
	})
}

func copyRights(to *os.File, from fs.FileInfo) error {
	if err := to.Chmod(from.Mode().Perm()); err != nil {
		return err
	}
	return copyOwner(to, from)
}
