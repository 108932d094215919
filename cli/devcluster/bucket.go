package devcluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/cli/internal/devbucket"
)

// bridgeAddress is this machine's address on Nomad's bridge, which appears with the first group that has a network.
const bridgeAddress = "172.26.64.1"

// bucket is the S3 server of `joule dev`.
type bucket struct {
	addr   string // the one port of this machine that tasks reach; "": there is no bucket
	hint   string // how to use it, or why there is none
	server io.Closer
}

// startBucket starts the bucket if it can. A cluster is useful without one.
func (o *devOptions) startBucket(ctx context.Context, dir string) *bucket {
	if o.Reduced != "" || cniPath(cniDirs) == "" {
		return &bucket{hint: "none: it needs containers, and containernetworking-plugins"}
	}
	b, err := serveBucket(ctx, dir)
	if err != nil {
		return &bucket{hint: "none: " + err.Error()}
	}
	return b
}

func (b *bucket) close() error {
	if b.server == nil {
		return nil
	}
	return b.server.Close()
}

// serveBucket runs an S3 server that tasks with a network reach, and writes the variables for `joule db create`
// and `joule run` into a file.
func serveBucket(ctx context.Context, dir string) (*bucket, error) {
	key := rand.Text()
	server, certificate, err := devbucket.New(bridgeAddress, key)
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
	caFile := filepath.Join(dir, "bucket.pem")
	envFile := filepath.Join(dir, "bucket.env")
	env := fmt.Sprintf("export JOULE_BUCKET=https://%s/backups AWS_ACCESS_KEY_ID=%s AWS_SECRET_ACCESS_KEY=%[2]s AWS_CA_BUNDLE=%[3]s AWS_ENDPOINT_URL_S3=https://%[1]s\n", ln.Addr(), key, caFile)
	if err := errors.Join(os.WriteFile(caFile, certificate, 0o644), os.WriteFile(envFile, []byte(env), 0o644)); err != nil {
		return nil, errors.Join(err, ln.Close())
	}
	go func() { _ = server.ServeTLS(ln, "", "") }() // ends with Close
	return &bucket{addr: ln.Addr().String(), hint: ". " + envFile + "  (for joule db create, and s3:// in joule run)", server: server}, nil
}
