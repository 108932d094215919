package apps

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"slices"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/internal/bucket"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/secrets"
	"github.com/joulecloud/joule/settlement/textfile"
)

const hintBucketKey = "`aws configure export-credentials --format env` prints the variables of a profile"

func usesBuckets(o *frame.JobOptions) bool {
	return slices.ContainsFunc([]string{o.In, o.Out, o.Checkpoint}, bucket.IsURL)
}

// areasOf reads a run's s3:// URLs.
func areasOf(o *frame.JobOptions) (bucket.Areas, error) {
	areas := bucket.Areas{}
	for _, flag := range [][2]string{{bucket.In, o.In}, {bucket.Out, o.Out}, {bucket.Checkpoint, o.Checkpoint}} {
		area, text := flag[0], flag[1]
		if !bucket.IsURL(text) {
			continue
		}
		location, err := bucket.ParseLocation(text)
		if err != nil {
			return nil, frame.Invalidf("", "--%s: %v", area, err)
		}
		areas[area] = location
	}
	if err := areas.Check(); err != nil {
		return nil, frame.Invalidf("", "--%v", err)
	}
	return areas, nil
}

// checkBuckets checks a run's s3:// URLs, and reads --bucket-secret.
func checkBuckets(in *frame.Invocation, o *frame.JobOptions) error {
	if _, err := areasOf(o); err != nil {
		return err
	}
	if !given(in, "bucket-secret", &o.BucketSecret) {
		return nil
	}
	if !usesBuckets(o) {
		return frame.Invalidf("", "--bucket-secret: needs an s3:// URL in --in, --out or --checkpoint")
	}
	if secrets.CheckName(o.BucketSecret) != nil {
		return frame.Invalidf("`joule secret set NAME --bucket-key` stores a key", "--bucket-secret: must be a secret's name, not its value")
	}
	return nil
}

// provideBucketKey checks the secret that --bucket-secret names, or else stores the environment's key as one.
func provideBucketKey(in *frame.Invocation, customer string, o *frame.JobOptions) error {
	if o.BucketSecret != "" {
		resp, err := frame.Call(in, frame.Client.ListSecrets, &joulev1.ListSecretsRequest{Customer: customer})
		if slices.ContainsFunc(resp.GetSecrets(), func(s *joulev1.Secret) bool { return s.Name == o.BucketSecret && !s.BucketKey }) {
			return frame.Invalidf("`joule secret set NAME --bucket-key` stores one", "--bucket-secret: %s isn't a bucket's key", o.BucketSecret)
		}
		return err
	}
	key, err := readBucketKey()
	if err != nil {
		return err
	}
	areas, err := areasOf(o)
	if err != nil {
		return err
	}
	o.BucketSecret = secretNameOf(key, areas)
	if _, err := storeBucketKey(in, &joulev1.SetSecretRequest{Customer: customer, Name: o.BucketSecret}, key); err != nil {
		return err
	}
	in.Hint("the bucket's key is stored as the secret %s, which no host gets", o.BucketSecret)
	if key.SessionToken != "" {
		in.Hint("it is temporary: if it expires before the run ends, renew it with `joule secret set %s --bucket-key`", o.BucketSecret)
	}
	return nil
}

// secretNameOf gives each key a secret of its own, so that a run with another key doesn't disturb those that run.
// Temporary keys for the same prefixes share one, since each is the last one's renewal.
func secretNameOf(key *bucket.Key, areas bucket.Areas) string {
	identity := []string{key.Endpoint, key.Region, key.ID}
	if key.SessionToken != "" {
		identity = []string{key.Endpoint, key.Region, areas[bucket.In].String(), areas[bucket.Out].String(), areas[bucket.Checkpoint].String()}
	}
	return fmt.Sprintf("bucket-%.6x", sha256.Sum256(fmt.Appendf(nil, "%q", identity)))
}

// readBucketKey reads the variables of AWS's tools.
func readBucketKey() (*bucket.Key, error) {
	env := func(name string) string { return textfile.Trim(os.Getenv(name)) }
	key := &bucket.Key{
		Endpoint: cmp.Or(env("AWS_ENDPOINT_URL_S3"), env("AWS_ENDPOINT_URL")),
		Region:   cmp.Or(env("AWS_REGION"), env("AWS_DEFAULT_REGION"), "us-east-1"),
		ID:       env("AWS_ACCESS_KEY_ID"), Secret: env("AWS_SECRET_ACCESS_KEY"), SessionToken: env("AWS_SESSION_TOKEN"),
	}
	if key.ID == "" || key.Secret == "" {
		return nil, frame.Invalidf(hintBucketKey, "AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY: missing")
	}
	if err := key.Check(); err != nil {
		return nil, frame.Invalidf("AWS_ENDPOINT_URL names the endpoint, and AWS_REGION the region", "the bucket's %v", err)
	}
	if file := env("AWS_CA_BUNDLE"); file != "" && key.Endpoint != "" { // for AWS itself, a bundle is that of a proxy here
		pem, err := textfile.Read(file)
		if err != nil {
			return nil, frame.Invalidf("", "AWS_CA_BUNDLE: %v", err)
		}
		key.CA = string(pem)
	}
	return key, nil
}

func storeBucketKey(in *frame.Invocation, req *joulev1.SetSecretRequest, key *bucket.Key) (*joulev1.Secret, error) {
	value, err := json.Marshal(key)
	if err != nil {
		return nil, err
	}
	if len(value) > secrets.ValueBytesMax {
		return nil, frame.Invalidf("AWS_CA_BUNDLE needs only the CA of the bucket's server", "the bucket's key: must be at most %d KiB (got %d bytes)", secrets.ValueBytesMax>>10, len(value))
	}
	req.Value, req.BucketKey = string(value), true
	stored, err := frame.Call(in, frame.Client.SetSecret, req)
	if err != nil {
		return nil, err
	}
	if !stored.BucketKey { // an older server has taken it for an ordinary secret
		_, _ = frame.Call(in, frame.Client.RemoveSecret, &joulev1.RemoveSecretRequest{Customer: req.Customer, Name: req.Name})
		return nil, frame.Failf(frame.ExitUnavailable, "ask the operator to upgrade them", "the servers are too old for buckets")
	}
	return stored, nil
}

// setBucketKey is `joule secret set --bucket-key`.
func setBucketKey(in *frame.Invocation, req *joulev1.SetSecretRequest) error {
	key, err := readBucketKey()
	if err != nil {
		return err
	}
	stored, err := storeBucketKey(in, req, key)
	if err != nil {
		return err
	}
	return in.Done(stored, 0, "%s is stored. The servers sign with it at once, and no host gets it", stored.Name)
}
