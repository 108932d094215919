package pgmember

import (
	"fmt"
	"os"
	"regexp"
	"strings"

	"github.com/joulecloud/joule/internal/pgrules"
)

// The job's variables that several processes need.
func bucket() string { return os.Getenv("BUCKET") }
func memory() int64  { return number(os.Getenv("NOMAD_MEMORY_LIMIT")) * pgrules.MiB }

func disk() pgrules.Disk {
	return pgrules.Disk{Size: number(os.Getenv("DISK")) * pgrules.MiB, HostLimit: number(read(diskLimitFile)) * pgrules.MiB}
}

// primaryConninfo leads to the pool's slot holder, through a gateway. The password is in passFile.
func primaryConninfo() string {
	return fmt.Sprintf("host=%s user=replicator sslmode=disable connect_timeout=3", os.Getenv("PRIMARY"))
}

// libpqConninfo is primaryConninfo for PostgreSQL's own programs.
func libpqConninfo() string { return primaryConninfo() + " gssencmode=disable" }

// checkJob refuses a job that lacks what a member needs.
func checkJob() error {
	for _, name := range []string{"password", "replication_password"} {
		if item(name) == "" {
			return fmt.Errorf("the variable nomad/jobs/%s has no %s", os.Getenv("NOMAD_JOB_ID"), name)
		}
	}
	for _, name := range []string{"DISK", "RESTORE_AFTER", "NOMAD_MEMORY_LIMIT"} {
		if number(os.Getenv(name)) <= 0 {
			return fmt.Errorf("%s: must be a number above 0 (got %q)", name, os.Getenv(name))
		}
	}
	return nil
}

// hasSlot reports whether this member holds the pool's slot.
func hasSlot() bool { return number(read(slotFile)) != 0 }

// readMemo returns the pool's memo. The host writes the file in place, so it is read until two readings agree.
func readMemo() pgrules.Memo {
	text := read(memoFile)
	for previous := ""; text != previous; {
		previous = text
		text = read(memoFile)
	}
	return pgrules.ParseMemo(text, item("generation"))
}

var firstNumber = regexp.MustCompile(`\d+`)

// majorVersion reads a text such as "postgres (PostgreSQL) 17.2".
func majorVersion(text string) int { return int(number(firstNumber.FindString(text))) }

// literal quotes a text for SQL.
func literal(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }
