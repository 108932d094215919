package devcluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/cli/internal/devbucket"
)

// bridgeAddress is this machine's address on Nomad's bridge, which appears with the first group that has a network.
const bridgeAddress = "172.26.64.1"

// loopbackBuckets lets the servers probe the buckets on this machine.
const loopbackBuckets = "bucket_networks = [\"127.0.0.1/32\"]\n"

// bucket is the S3 server of `joule dev`.
type bucket struct {
	addr    string // the one port of this machine that tasks reach; "": there is no bucket
	local   string // where hostd reaches it, also before the bridge exists
	hint    string // how to use it, or why there is none
	servers []io.Closer
}

// startBucket starts the bucket if it can. A cluster is useful without one.
func (o *devOptions) startBucket(ctx context.Context, dir string) *bucket {
	if o.Reduced != "" || cniPath(cniDirs) == "" {
		return &bucket{hint: "none: it needs root, containers and containernetworking-plugins"}
	}
	b, err := serveBucket(ctx, dir)
	if err != nil {
		return &bucket{hint: "none: " + err.Error()}
	}
	return b
}

func (b *bucket) close() error {
	var errs []error
	for _, s := range b.servers {
		errs = append(errs, s.Close())
	}
	return errors.Join(errs...)
}

// serveBucket runs an S3 server that tasks with a network reach, and writes the variables for `joule db create`
// and `joule run` into a file.
func serveBucket(ctx context.Context, dir string) (*bucket, error) {
	key := rand.Text()
	server, certificate, err := devbucket.New(bridgeAddress, key, key)
	if err != nil {
		return nil, err
	}
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		controlErr := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_FREEBIND, 1) })
		return errors.Join(controlErr, err)
	}}
	ln, err := config.Listen(ctx, "tcp4", bridgeAddress+":0")
	if err != nil {
		return nil, err
	}
	local, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return nil, errors.Join(err, ln.Close())
	}
	caFile := filepath.Join(dir, "bucket.pem")
	envFile := filepath.Join(dir, "bucket.env")
	env := fmt.Sprintf("export JOULE_BUCKET=https://%s/backups AWS_ACCESS_KEY_ID=%s AWS_SECRET_ACCESS_KEY=%[2]s AWS_CA_BUNDLE=%s AWS_ENDPOINT_URL_S3=http://%s\n", ln.Addr(), key, caFile, local.Addr())
	if err := errors.Join(os.WriteFile(caFile, certificate, 0o644), os.WriteFile(envFile, []byte(env), 0o644)); err != nil {
		return nil, errors.Join(err, ln.Close(), local.Close())
	}
	go func() { _ = server.ServeTLS(ln, "", "") }() // ends with Close
	plain := &http.Server{Handler: server.Handler, ReadHeaderTimeout: server.ReadHeaderTimeout}
	go func() { _ = plain.Serve(local) }()
	return &bucket{addr: ln.Addr().String(), local: local.Addr().String(), hint: ". " + envFile + "  (for joule db create, and s3:// in joule run)", servers: []io.Closer{server, plain}}, nil
}

// VolumesBucket is a region's bucket for volumes, on loopback and in memory.
type VolumesBucket struct {
	io.Closer
	Addr  string // for Config.Reachable
	Block string // for Config.ServerExtra
}

// ServeVolumes starts one, and writes its key into dir. Customers don't get that key.
func ServeVolumes(dir string) (*VolumesBucket, error) {
	key, secret, keyFile := rand.Text(), rand.Text(), filepath.Join(dir, "volumes.key")
	server, _, err := devbucket.New("127.0.0.1", key, secret)
	if err := errors.Join(err, os.WriteFile(keyFile, []byte(secret), 0o600)); err != nil {
		return nil, err
	}
	ln, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	go func() { _ = server.Serve(ln) }() // ends with Close
	const block = "volumes {\n  quota_gib = 4\n  s3 {\n    url = \"http://%s/volumes\"\n    access_key = %q\n    secret_key_file = %q\n  }\n}\n"
	return &VolumesBucket{server, ln.Addr().String(), fmt.Sprintf(block, ln.Addr(), key, keyFile)}, nil
}
