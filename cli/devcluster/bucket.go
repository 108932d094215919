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

// serveBucket runs an S3 server that tasks with a network reach, and writes the variables for `joule db create`
// into the returned file.
func serveBucket(ctx context.Context, dir string) (_ io.Closer, envFile string, _ error) {
	key := rand.Text()
	server, certificate, err := devbucket.New(bridgeAddress, key)
	if err != nil {
		return nil, "", err
	}
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		controlErr := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_FREEBIND, 1) })
		return errors.Join(controlErr, err)
	}}
	ln, err := config.Listen(ctx, "tcp4", bridgeAddress+":0")
	if err != nil {
		return nil, "", fmt.Errorf("bucket: %w", err)
	}
	caFile := filepath.Join(dir, "bucket.pem")
	envFile = filepath.Join(dir, "bucket.env")
	env := fmt.Sprintf("export JOULE_BUCKET=https://%s/backups AWS_ACCESS_KEY_ID=%s AWS_SECRET_ACCESS_KEY=%[2]s AWS_CA_BUNDLE=%s\n", ln.Addr(), key, caFile)
	if err := errors.Join(os.WriteFile(caFile, certificate, 0o644), os.WriteFile(envFile, []byte(env), 0o644)); err != nil {
		return nil, "", errors.Join(err, ln.Close())
	}
	go func() { _ = server.ServeTLS(ln, "", "") }() // ends with Close
	return server, envFile, nil
}
