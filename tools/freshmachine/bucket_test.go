package freshmachine

import (
	"bytes"
	"compress/gzip"
	"encoding/pem"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"golang.org/x/sys/unix"
)

// inBucket is the bucket's URL with its flags. The certificate of package httptest names that host.
const inBucket = "https://example.com:9000/backups --s3-access-key id --s3-secret-key-file /root/s3.key"

// bucket is an S3 server on the network's switch.
type bucket struct {
	*testing.T
	objects     *s3mem.Backend
	certificate []byte
	readOnly    atomic.Bool
}

func (n *network) newBucket(t *testing.T) *bucket {
	b := &bucket{T: t, objects: s3mem.New()}
	b.must(b.objects.CreateBucket("backups"))
	s3 := gofakes3.New(b.objects).Server()
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if b.readOnly.Load() && r.Method != http.MethodGet && r.Method != http.MethodHead {
			http.Error(w, "read-only", http.StatusForbidden)
			return
		}
		s3.ServeHTTP(w, r)
	}))
	b.must(server.Listener.Close())
	var err error
	server.Listener, err = n.listen("10.77.0.254:9000")
	b.must(err)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	b.certificate = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	return b
}

func (b *bucket) must(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

// listen opens a port in the switch's namespace.
func (n *network) listen(address string) (listener net.Listener, err error) {
	namespace, err := os.Open("/run/netns/" + n.name)
	if err != nil {
		return nil, err
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // the thread ends with this goroutine
		err = unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET)
		if err == nil {
			listener, err = net.Listen("tcp", address)
		}
	}()
	<-done
	return listener, errors.Join(err, namespace.Close())
}

// introduce gives a machine the bucket's name, certificate and key.
func (b *bucket) introduce(m *machine) {
	m.run("echo 10.77.0.254 example.com >>/etc/hosts; mkdir -p /etc/ssl/certs; (umask 077; echo secret >s3.key)", "")
	b.must(os.WriteFile(m.root+"/etc/ssl/certs/bucket.pem", b.certificate, 0o644))
}

// awaitBackup returns the uncompressed content of a scheduled backup that begins after this call.
func (b *bucket) awaitBackup() []byte {
	b.Helper()
	began := time.Now()
	for ; time.Since(began) < 3*time.Minute; time.Sleep(time.Second) {
		list, err := b.objects.ListBucket("backups", nil, gofakes3.ListBucketPage{})
		b.must(err)
		for _, object := range list.Contents {
			name := strings.TrimSuffix(object.Key, ".backup")
			made, err := time.Parse("20060102T150405Z", name[strings.LastIndex(name, "-")+1:])
			if err == nil && made.After(began) {
				return b.unzip(object.Key)
			}
		}
	}
	b.Fatal("no server has made a backup")
	return nil
}

func (b *bucket) unzip(key string) []byte {
	object, err := b.objects.GetObject("backups", key, nil)
	b.must(err)
	unzipped, err := gzip.NewReader(object.Contents)
	b.must(err)
	var content bytes.Buffer
	_, err = io.Copy(&content, unzipped)
	b.must(errors.Join(err, object.Contents.Close()))
	return content.Bytes()
}
