package pgmember

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// backrest returns a command of pgBackRest for the member's data, and the repository at a URL.
func backrest(ctx context.Context, repository string, args ...string) *exec.Cmd {
	return backrestIn(ctx, repository, dataDir, args...)
}

// backrestIn is backrest for the data in dir.
func backrestIn(ctx context.Context, repository, dir string, args ...string) *exec.Cmd {
	cmd := client(ctx, runDir, "pgbackrest", append([]string{"--config=/dev/null"}, args...)...)
	address, err := url.Parse(repository)
	if err != nil {
		cmd.Err = fmt.Errorf("the bucket's URL: %w", err)
		return cmd
	}
	bucketName, path, _ := strings.Cut(strings.TrimPrefix(address.Path, "/"), "/")
	options := map[string]string{
		"STANZA": "db", "LOCK_PATH": backrestDir(dir), "SPOOL_PATH": backrestDir(dir),
		"LOG_LEVEL_FILE": "off", "LOG_LEVEL_CONSOLE": "off", "LOG_LEVEL_STDERR": "warn",
		"PG1_PATH": dir, "PG1_SOCKET_PATH": runDir, "PG1_USER": "postgres",
		"IO_TIMEOUT": "20", "COMPRESS_TYPE": "zst", "START_FAST": "y",
		"ARCHIVE_MODE_CHECK": "n", // standbys have archive_mode = always, but don't push

		"REPO1_TYPE": "s3", "REPO1_S3_URI_STYLE": "path", "REPO1_S3_BUCKET": bucketName, "REPO1_PATH": "/" + path,
		"REPO1_S3_ENDPOINT": address.Hostname(), "REPO1_STORAGE_PORT": cmp.Or(address.Port(), "443"),
		"REPO1_S3_REGION": item("bucket_region"), "REPO1_S3_KEY": item("bucket_key"), "REPO1_S3_KEY_SECRET": item("bucket_secret"),
		"REPO1_CIPHER_TYPE": "aes-256-cbc", "REPO1_CIPHER_PASS": item("backup_password"),
		"REPO1_BUNDLE": "y", "REPO1_RETENTION_FULL_TYPE": "time", "REPO1_RETENTION_FULL": "14",
	}
	if item("bucket_ca") != "" {
		options["REPO1_STORAGE_CA_FILE"] = secretsDir + "/bucket_ca"
	}
	const prefix = "PGBACKREST_"
	cmd.Env = slices.DeleteFunc(cmd.Env, func(variable string) bool { return strings.HasPrefix(variable, prefix) }) // the image's
	for name, value := range options {
		cmd.Env = append(cmd.Env, prefix+name+"="+value)
	}
	return cmd
}

// backrestDir has pgBackRest's locks and queues for the data in dir.
func backrestDir(dir string) string { return runDir + "/pgbackrest-" + filepath.Base(dir) }

// exitCode returns a failed program's exit code, or 0.
func exitCode(err error) int {
	exit, exited := errors.AsType[*exec.ExitError](err)
	if !exited {
		return 0
	}
	return exit.ExitCode()
}

// runTool runs pgBackRest with the member's options, for people who look into the bucket.
func runTool(ctx context.Context, args []string) error {
	cmd := backrest(ctx, bucket(), args...)
	cmd.Stdout = os.Stdout
	return execute(cmd)
}

// createStanza sets the bucket up, once for each start of the task.
func createStanza(ctx context.Context) error {
	unlock, err := lock(ctx, "stanza")
	if err != nil {
		return err
	}
	defer unlock()
	if exists(stanzaFile) {
		return nil
	}
	if err := execute(backrest(ctx, bucket(), "stanza-create", "--no-online")); err != nil {
		return err
	}
	return write(stanzaFile, "created")
}

// contents is what a repository has. Zero values stand for none.
type contents struct {
	archiveID            string // names the directory of the WAL
	lastSegment          string
	lastBackup, lastFull time.Time
}

func inventory(ctx context.Context, repository string) (contents, error) {
	text, err := output(backrest(ctx, repository, "info", "--output=json"))
	if err != nil {
		return contents{}, err
	}
	return parseInventory(text)
}

// stanzaInfo is a part of the output of `pgbackrest info`.
type stanzaInfo struct {
	Repo []struct {
		Status struct {
			Code    int
			Message string
		}
	}
	Archive []struct{ ID, Max string }
	Backup  []struct {
		Type      string
		Timestamp struct{ Stop int64 }
	}
}

func parseInventory(text string) (contents, error) {
	const unreadable = 99 // the command succeeds all the same
	var found contents
	var stanzas []stanzaInfo
	if err := json.Unmarshal([]byte(text), &stanzas); err != nil {
		return found, fmt.Errorf("the output of pgbackrest info: %w", err)
	}
	for _, stanza := range stanzas {
		for _, repo := range stanza.Repo {
			if repo.Status.Code == unreadable {
				return found, errors.New(cause(repo.Status.Message))
			}
		}
		for _, archive := range stanza.Archive {
			found.archiveID, found.lastSegment = archive.ID, archive.Max
		}
		for _, backup := range stanza.Backup { // the oldest first
			found.lastBackup = time.Unix(backup.Timestamp.Stop, 0)
			if backup.Type == "full" {
				found.lastFull = found.lastBackup
			}
		}
	}
	return found, nil
}

// cause shortens a message to the line that says why. Some of pgBackRest's begin with a line that only introduces it.
func cause(message string) string {
	first, rest, _ := strings.Cut(message, "\n")
	second, _, _ := strings.Cut(strings.TrimSpace(rest), "\n")
	if strings.HasSuffix(first, ":") && second != "" && !strings.HasPrefix(second, "***") {
		return second
	}
	return first
}
