package daemon

import (
	"fmt"
	"strings"
	"testing"

	"github.com/joulecloud/joule/settlement/backup/schedule"
)

func TestBackupBlock(t *testing.T) {
	block := func(text string) (Config, error) { return load(t, "data_dir = \"/data\"\nbackup {\n"+text+"\n}") }
	s3 := func(url string) string {
		return fmt.Sprintf("s3 {\nurl = %q\naccess_key = \"id\"\nsecret_key_file = \"/nowhere/key\"\n}", url)
	}
	for text, want := range map[string]string{
		``: `backup.dir: want either`,
		"dir = \"/b\"\n" + s3("https://s3.test/b"): `backup.dir: want either`,
		`dir = "/data/backups"`:                    `outside data_dir, got "/data/backups"`,
		`dir = "backups"`:                          `got "backups"`,
		`every = "5s"`:                             `backup.every: want a duration from 1m to a year, such as 24h, got "5s"`,
		`keep = 0`:                                 `backup.keep: want at least 1, got 0`,
		s3("https://s3.test"):                      `backup.s3.url: want https://HOST/BUCKET`,
		s3("http://s3.test/b"):                     `unless the host is loopback, got "http://s3.test/b"`,
		s3("https://id:hunter2@s3.test/b"):         `no user or password`,
	} {
		if _, err := block(text); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v, want %s", text, err, want)
		}
	}
	for url, want := range map[string]string{"https://s3.test/b": "https://s3.test b ", "https://s3.test:9000/b/x/y/": "https://s3.test:9000 b x/y/"} {
		cfg := must(block(s3(url)))
		if s := must(cfg.backupSchedule("")).Store.(*schedule.S3); s.Endpoint+" "+s.Bucket+" "+s.Prefix != want {
			t.Errorf("%s: got %+v", url, s)
		}
		if err := cfg.CheckFiles(); err == nil || !strings.Contains(err.Error(), "backup.s3.secret_key_file") {
			t.Errorf("without the key's file: got %v", err)
		}
	}
}
