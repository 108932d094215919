package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/serversetup"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/settlement/provision"
	"github.com/joulecloud/joule/settlement/textfile"
)

// checkVolumesToo extends a machine's check by the bucket for volumes. A failed check undoes the setup, so the
// operator can correct the flags and run `joule server init` again.
func checkVolumesToo(m *serversetup.Machine, bucketURL string) {
	checkConfig := m.Check
	m.Check = func(ctx context.Context, path string) error {
		if own, err := provision.ReadConfig(m.ConfigPath); err == nil && own.HasBlock("volumes") {
			return fmt.Errorf("--volumes: %s already has a volumes block: remove the block or the flag", m.ConfigPath)
		}
		if err := checkConfig(ctx, path); err != nil {
			return err
		}
		config, err := provision.ReadConfig(path)
		if err != nil {
			return err
		}
		if err := tryBucket(ctx, config, m.Address); err != nil {
			return fmt.Errorf("--volumes: can't use %q: %w", frame.Short(bucketURL), err)
		}
		return nil
	}
}

// tryBucket lists the bucket, which shows that its address, name and key are right. The running server checks the rest.
func tryBucket(ctx context.Context, config provision.Config, serverAddress string) error {
	u, err := url.Parse(config.Get("volumes.s3.url"))
	if err != nil {
		return err
	}
	if isLoopback(u.Hostname()) && !isLoopback(serverAddress) {
		return errors.New("hosts and customers connect to the bucket too: use a private IP address, or https:// with a name that they can reach")
	}
	secret, err := textfile.Read(config.Get("volumes.s3.secret_key_file"))
	if err != nil {
		return err
	}
	name, prefix, _ := strings.Cut(strings.Trim(u.Path, "/")+"/", "/")
	key := bucket.Key{
		Endpoint: u.Scheme + "://" + u.Host,
		Region:   cmp.Or(config.Get("volumes.s3.region"), "us-east-1"),
		ID:       config.Get("volumes.s3.access_key"),
		Secret:   textfile.Trim(string(secret)),
	}
	client := bucket.Client{Key: key, Bucket: name, Transport: http.DefaultTransport}
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	_, err = client.List(ctx, url.Values{"prefix": {prefix}, "max-keys": {"1"}})
	if refusal, ok := errors.AsType[*bucket.Refusal](err); ok && refusal.IsElsewhere() {
		return fmt.Errorf("the bucket is in another region: use --s3-region %.64q", refusal.Region)
	}
	return err
}

func isLoopback(host string) bool {
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}
