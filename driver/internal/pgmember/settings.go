package pgmember

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/joulecloud/joule/internal/pgrules"
)

var errWrongSettings = errors.New("wrong settings")

// validSettings reads the customer's settings, and asks PostgreSQL whether it would start with them on the data in dir.
func validSettings(ctx context.Context, dir, text string) (pgrules.Settings, error) {
	settings, err := pgrules.ParseSettings(text)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errWrongSettings, err)
	}
	if len(settings) == 0 {
		return nil, nil
	}
	// The check refuses the data of a running server, and needs only two files of it.
	trial, err := os.MkdirTemp(runDir, "check")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(trial) }() // it ends with the task at the latest
	err = errors.Join(os.Mkdir(trial+"/global", 0o700), write(trial+"/postgresql.conf", baseSettings(settings).File()), forgetAlterSystem(trial))
	for _, name := range []string{"PG_VERSION", "global/pg_control"} {
		content, readErr := os.ReadFile(filepath.Join(dir, name))
		err = errors.Join(err, readErr, os.WriteFile(filepath.Join(trial, name), content, 0o600))
	}
	if err != nil {
		return nil, err
	}

	var messages strings.Builder
	cmd := command(ctx, "postgres", "-D", trial, "-C", "shared_memory_size")
	cmd.Stderr = &messages
	sharedMiB, err := output(cmd)
	most := memory() * 3 / 4 / pgrules.MiB
	switch {
	case exitCode(err) > 0:
		return nil, fmt.Errorf("%w: %s", errWrongSettings, settingsProblem(messages.String(), err))
	case err != nil:
		return nil, err
	case number(sharedMiB) > most:
		return nil, fmt.Errorf("%w: they need %d MiB of shared memory, and may have %d MiB, three quarters of the memory", errWrongSettings, number(sharedMiB), most)
	}
	return settings, nil
}

var firstLogLine = regexp.MustCompile(`(?m)\bLOG: +(.*?)(?: in file ".*)?$`)

// settingsProblem finds the cause in PostgreSQL's messages. Their last error only says that the file has errors.
func settingsProblem(messages string, err error) string {
	match := firstLogLine.FindStringSubmatch(messages)
	if match == nil || strings.HasPrefix(match[1], "database system") {
		return err.Error()
	}
	return match[1]
}

// checkGivenSettings is validSettings for the JSON on standard input.
func checkGivenSettings(ctx context.Context) error {
	text, err := io.ReadAll(os.Stdin)
	if err != nil {
		return err
	}
	_, err = validSettings(ctx, dataDir, string(text))
	return err
}

// alterSystemBlocker is where ALTER SYSTEM writes its file. As a directory, it makes that command fail, whose change
// would reach only one copy. Neither pg_basebackup nor pg_rewind copies it.
const alterSystemBlocker = "postgresql.auto.conf.tmp"

// forgetAlterSystem leaves the data in dir without settings of its own.
func forgetAlterSystem(dir string) error {
	const text = "# ALTER SYSTEM is refused. `joule db config` changes the settings of all copies."
	return errors.Join(remove(filepath.Join(dir, alterSystemBlocker)), update(filepath.Join(dir, "postgresql.auto.conf"), text))
}
