package admin

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/serversetup"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/settlement/textfile"
)

// checkVolumesToo extends a machine's check by the bucket for volumes. A failed check undoes the setup, so the
// operator can correct the flags and run `joule server init` again.
func checkVolumesToo(m *serversetup.Machine, volumes serversetup.Backups) {
	checkConfig := m.Check
	m.Check = func(ctx context.Context, path string) error {
		if err := checkConfig(ctx, path); err != nil {
			return err
		}
		if err := tryBucket(ctx, volumes, m.Address); err != nil {
			return fmt.Errorf("--volumes: can't use %q: %w", frame.Short(volumes.To), err)
		}
		return nil
	}
}

// tryBucket lists the bucket, which shows that its address, name and key are right. The running server checks the rest.
func tryBucket(ctx context.Context, b serversetup.Backups, serverAddress string) error {
	u, err := url.Parse(b.To)
	if err != nil {
		return err
	}
	if isLoopback(u.Hostname()) && !isLoopback(serverAddress) {
		return fmt.Errorf("hosts and customers connect to the bucket too, so it needs an address such as %s", serverAddress)
	}
	secret, err := textfile.Read(b.SecretKeyFile)
	if err != nil {
		return err
	}
	name, prefix, _ := strings.Cut(strings.Trim(u.Path, "/")+"/", "/")
	key := bucket.Key{Endpoint: u.Scheme + "://" + u.Host, Region: cmp.Or(b.Region, "us-east-1"), ID: b.AccessKey, Secret: textfile.Trim(string(secret))}
	client := bucket.Client{Key: key, Bucket: name, Transport: http.DefaultTransport}
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	_, err = client.List(ctx, url.Values{"prefix": {prefix}, "max-keys": {"1"}})
	return err
}

func isLoopback(host string) bool {
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}
