package vitals

import (
	"crypto/x509"
	"encoding/pem"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/textfile"
)

// Certificate is when a file of certificates stops working.
type Certificate struct {
	Key      string // of server.hcl, such as "raft_cert_file"
	NotAfter time.Time
}

// CertificateWatch follows files of certificates.
type CertificateWatch struct {
	Files map[string]string // paths by their key in server.hcl; "": not set

	mu   sync.Mutex
	ends map[string]time.Time
}

// Read returns the files' ends, ordered by key. A file that has become unreadable keeps its last
// end, since the server goes on with its last content.
func (w *CertificateWatch) Read() (out []Certificate) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ends == nil {
		w.ends = map[string]time.Time{}
	}
	for _, key := range slices.Sorted(maps.Keys(w.Files)) {
		switch ends := endsIn(w.Files[key]); {
		case len(ends) == 0:
		case strings.HasSuffix(key, "ca_file"): // an old authority may stand beside its successor
			w.ends[key] = slices.MaxFunc(ends, time.Time.Compare)
		default: // a chain ends with its first link
			w.ends[key] = slices.MinFunc(ends, time.Time.Compare)
		}
		if end, ok := w.ends[key]; ok {
			out = append(out, Certificate{key, end})
		}
	}
	return out
}

func endsIn(path string) (ends []time.Time) {
	text, err := textfile.Read(path)
	if err != nil {
		return nil
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			ends = append(ends, cert.NotAfter)
		}
	}
	return ends
}
