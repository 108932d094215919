package daemon

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/settlement/backup"
	"github.com/joulecloud/joule/settlement/backup/schedule"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/server"
)

// BackupConfig is the backup block of server.hcl. Every server that has one makes its own backups.
type BackupConfig struct {
	Every string    `hcl:"every,optional"` // 24h
	Keep  *int      `hcl:"keep,optional"`  // 7
	Dir   string    `hcl:"dir,optional"`   // or S3
	S3    *S3Config `hcl:"s3,block"`
}

// S3Config names a bucket and its key.
type S3Config struct {
	URL           string `hcl:"url"`             // https://HOST/BUCKET, or with /PREFIX
	Region        string `hcl:"region,optional"` // us-east-1
	AccessKey     string `hcl:"access_key"`
	SecretKeyFile string `hcl:"secret_key_file"` // mode 0600
}

// backupSchedule returns the schedule, without its functions and Log, or every fault of the block. It is nil if there is no block.
func (c *Config) backupSchedule(serverID string) (*schedule.Schedule, error) {
	b := c.Backup
	if b == nil {
		return nil, nil
	}
	var errs []error
	fault := func(format string, args ...any) { errs = append(errs, fmt.Errorf("backup."+format, args...)) }
	every, err := time.ParseDuration(cmp.Or(b.Every, "24h"))
	if err != nil || every < time.Minute || every > 366*24*time.Hour {
		fault("every: want a duration from 1m to a year, such as 24h, got %q", b.Every)
	}
	tag := fmt.Sprintf("%.4x", sha256.Sum256([]byte(serverID)))
	s := &schedule.Schedule{Server: c.Name, Tag: tag, Every: every, Keep: *cmp.Or(b.Keep, new(7)), Store: schedule.Dir{Path: b.Dir, Server: c.Name + "-" + tag, Memory: filepath.Join(c.DataDir, "backup-dir")}}
	if s.Keep < 1 {
		fault("keep: want at least 1, got %d", s.Keep)
	}
	switch inData, _ := filepath.Rel(c.DataDir, b.Dir); {
	case (b.Dir == "") == (b.S3 == nil):
		fault("dir: want either a directory or an s3 block, got %q", b.Dir)
	case b.S3 != nil:
		s.Store = b.S3.store("backup", fault)
	case !filepath.IsAbs(b.Dir) || filepath.IsLocal(inData):
		fault("dir: want an absolute path outside data_dir, got %q", b.Dir)
	}
	return s, errors.Join(errs...)
}

var (
	bucketPath = regexp.MustCompile(`^(/\w[\w.-]*)+/?$`)
	oneWord    = regexp.MustCompile(`^[!-~]+$`)
)

func (c *S3Config) store(block string, fault func(string, ...any)) *schedule.S3 {
	s := &schedule.S3{Region: cmp.Or(c.Region, "us-east-1"), AccessKey: c.AccessKey, SecretKey: func() (string, error) { return c.secretKey(block) }}
	switch u, err := url.Parse(c.URL); {
	case strings.Contains(c.URL, "@"): // the value would show a password
		fault("s3.url: must have no user or password: use access_key and secret_key_file")
	case err != nil || u.Hostname() == "" || u.RawQuery+u.Fragment != "" || !bucketPath.MatchString(u.Path):
		fault("s3.url: want https://HOST/BUCKET or https://HOST/BUCKET/PREFIX, of letters, digits and ._-, got %q", c.URL)
	case u.Scheme != "https" && (u.Scheme != "http" || !allowsPlainHTTP(block, u.Hostname())):
		fault("s3.url: want https:// unless the host is loopback, got %q. Only volumes may use http:// with a private IP address", c.URL)
	default:
		s.Endpoint = u.Scheme + "://" + u.Host
		s.Bucket, s.Prefix, _ = strings.Cut(strings.Trim(u.Path, "/")+"/", "/")
	}
	for _, f := range [][2]string{{"region", s.Region}, {"access_key", s.AccessKey}} {
		if !oneWord.MatchString(f[1]) {
			fault("s3.%s: want one word of ASCII, got %q", f[0], f[1])
		}
	}
	if c.SecretKeyFile == "" {
		fault("s3.secret_key_file: must not be empty")
	}
	return s
}

// allowsPlainHTTP lets a LAN do without certificates for its volumes, whose files the suppliers see anyway.
func allowsPlainHTTP(block, host string) bool {
	return isLoopback(host) || block == "volumes" && net.ParseIP(host).IsPrivate()
}

func (c *S3Config) secretKey(block string) (string, error) {
	key, err := readSecret(block+".s3.secret_key_file", c.SecretKeyFile)
	if err == nil && key == "" {
		err = fmt.Errorf("%s.s3.secret_key_file: %s is empty", block, c.SecretKeyFile)
	}
	return key, err
}

// checkFiles looks at the directory or the key. A server starts without them, and raises an alert.
func (b *BackupConfig) checkFiles() error {
	if b == nil {
		return nil
	}
	return checkStore("backup", b.Dir, b.S3)
}

func checkStore(block, dir string, s3 *S3Config) (err error) {
	if s3 != nil {
		_, err = s3.secretKey(block)
	} else if _, err = os.Stat(dir + "/."); err != nil {
		err = fmt.Errorf("%s.dir: %w", block, err)
	}
	return err
}

// nomadStartMax is how long after the server's start a backup waits for Nomad, which starts at the same time.
const nomadStartMax = 2 * time.Minute

// runBackups backs a node up by a schedule, which may be nil, until ctx ends. It also does so after an upgrade,
// a recovery, and each of the times that changes returns.
func runBackups(ctx context.Context, s *schedule.Schedule, n *node.Node, sc *server.Config, changes func() []time.Time, log *slog.Logger) {
	if s == nil || n.WaitLeader(ctx) != nil {
		return
	}
	s.InHistory = func(block uint64, digest string) (bool, error) {
		own, has, err := n.Journal().DigestOf(block)
		return has && fmt.Sprintf("%x", own) == digest, err
	}
	s.Outdated = func(made time.Time, m *backup.Meta) bool {
		isSince := func(change time.Time) bool {
			return change.After(made) && change.Before(time.Now())
		}
		return m.Program != sc.Version || slices.ContainsFunc(changes(), isSince) || isSince(recoveredAt(n))
	}
	nomadStarted := time.Now().Add(nomadStartMax)
	s.Log, s.Write = log, func(ctx context.Context, w io.Writer) error {
		if disk := sc.Vitals().Disk; disk != nil && disk.Free < disk.NextBackup { // a full disk would stop the server
			return fmt.Errorf("it needs about %d MiB, and the disk of data_dir has only %d MiB free", disk.NextBackup>>20, disk.Free>>20)
		}
		meta := backup.Meta{Server: s.Server, Address: sc.URL, Program: sc.Version}.WithSettings(sc.Settings)
		whole := meta.WithNomad(ctx, sc.NomadState)
		for whole.NomadError != "" && time.Now().Before(nomadStarted) {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(time.Second):
			}
			whole = meta.WithNomad(ctx, sc.NomadState)
		}
		return n.Backup(ctx, w, whole)
	}
	s.Run(ctx)
}

// recoveredAt returns when the ledger was last restored or recovered; zero: never. A later backup
// makes the next restore notice that there are two histories.
func recoveredAt(n *node.Node) (at time.Time) {
	_ = n.ReadHere(func(l *ledger.Ledger) { // fails only while the node starts or stops
		if last, recovered := l.LastRecovery(); recovered {
			at = time.UnixMilli(int64(last.At))
		}
	})
	return at
}
