package pgmember

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/joulecloud/joule/internal/atomicfile"
	"github.com/joulecloud/joule/internal/dbstatus"
	"github.com/joulecloud/joule/internal/pgrules"
)

// config owns the member's configuration files. It writes them anew when one of its inputs changes.
type config struct {
	status *status

	mu       sync.Mutex
	inputs   configInputs
	settings pgrules.Settings // the customer's last valid ones
	checked  string           // the text of the settings that were last checked
	revision string
	floors   map[string]int
	floorsAt time.Time // when pg_control was changed
	version  int       // counts the changes that may need a restart
	unloaded bool      // a file has changed since the server was last told to load them
}

// configInputs are the inputs that the supervisor decides.
type configInputs struct {
	server    *server // gets a signal when a file has changed; may be nil
	isPrimary bool
	required  []string
	level     pgrules.Level
}

// change edits the inputs, and writes the files.
func (c *config) change(edit func(*configInputs)) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	edit(&c.inputs)
	return c.writeFiles()
}

// current returns the number of the last change that may need a restart, and the items' revision at that change.
func (c *config) current() (version int, revision string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.version, c.revision
}

// refresh reads the job's variable and the data's limits again.
func (c *config) refresh(ctx context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	items := map[string]string{}
	for _, name := range dbstatus.RevisedItems {
		items[name] = item(name)
	}
	c.takeSettings(ctx, items["config"])
	floors := c.readFloors(ctx)
	revision := dbstatus.Revision(items)
	if revision != c.revision || !maps.Equal(floors, c.floors) {
		c.version++
	}
	if c.revision == "" { // it also shows that this member has a supervisor
		c.status.change(func(m *dbstatus.Member) { m.Revision = revision })
	}
	c.revision, c.floors = revision, floors
	return c.writeFiles()
}

// takeSettings accepts the customer's settings if a server can start with them.
func (c *config) takeSettings(ctx context.Context, text string) {
	if text == c.checked {
		return
	}
	settings, err := pgrules.ParseSettings(text)
	if err == nil && !exists(dataDir) { // the check needs data, and is made once there is some
		c.settings = settings
		return
	}
	if err == nil {
		err = checkSettings(ctx, settings)
	}
	c.checked = text
	if err != nil {
		c.status.fault(dbstatus.FaultSettings, "its settings are ignored", err.Error())
		if c.inputs.server == nil {
			c.settings = nil
		}
		return
	}
	c.status.fault(dbstatus.FaultSettings, "", "")
	c.settings = settings
}

// floorLines matches the lines of pg_controldata with the primary's limits. floorNames has their parameters.
var (
	floorLines = regexp.MustCompile(`(?m)^(max_\w+) setting: *(\d+)$`)
	floorNames = map[string]string{
		"max_connections": "max_connections", "max_worker_processes": "max_worker_processes", "max_wal_senders": "max_wal_senders",
		"max_prepared_xacts": "max_prepared_transactions", "max_locks_per_xact": "max_locks_per_transaction",
	}
)

// readFloors returns the limits of the primary whose WAL a standby replays.
func (c *config) readFloors(ctx context.Context) map[string]int {
	if c.inputs.isPrimary {
		return nil
	}
	control, err := os.Stat(dataDir + "/global/pg_control")
	if err != nil || control.ModTime().Equal(c.floorsAt) {
		return c.floors
	}
	cmd := command(ctx, "pg_controldata")
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	text, err := output(cmd)
	if err != nil {
		return c.floors
	}
	floors := map[string]int{}
	for _, match := range floorLines.FindAllStringSubmatch(text, -1) {
		floors[floorNames[match[1]]] = int(number(match[2]))
	}
	c.floorsAt = control.ModTime()
	return floors
}

// baseSettings returns the configuration with the customer's settings, but without what depends on the role.
func baseSettings(customers pgrules.Settings) pgrules.Settings {
	settings := pgrules.Defaults(memory(), disk())
	maps.Copy(settings, customers)
	maps.Copy(settings, pgrules.Fixed(disk()))
	if bucket() != "" {
		settings["archive_mode"] = "always" // so a standby keeps what the primary hasn't archived
		settings["archive_command"] = program + " pgbackrest-push %p"
		settings["archive_timeout"] = fmt.Sprint(pgrules.ArchiveTimeoutSeconds)
	}
	return settings
}

// closedRules come before the job's rules to refuse all clients. A failover opens nothing, since every member has them.
const closedRules = "host all replicator all scram-sha-256\nhost all all all reject\n"

// stoppedMark begins the rules of a database that `joule db stop` has closed.
const stoppedMark = "# closed\n"

func isStopped() bool { return strings.HasPrefix(read(rulesFile), stoppedMark) }

func (c *config) writeFiles() error {
	settings := baseSettings(c.settings)
	settings.Raise(c.floors)
	settings["synchronous_standby_names"] = pgrules.SynchronousStandbys(c.inputs.required)
	if c.inputs.level >= pgrules.Full {
		settings["default_transaction_read_only"] = "on"
	}

	rules := read(jobRulesFile) + "\n"
	stopped := item("closed") != ""
	if stopped {
		rules = stoppedMark + closedRules + rules
	} else if c.inputs.level == pgrules.Critical {
		rules = closedRules + rules
	}
	password := strings.NewReplacer(`\`, `\\`, ":", `\:`).Replace(item("replication_password"))

	for path, text := range map[string]string{configFile: settings.File(), rulesFile: rules, passFile: "*:*:*:replicator:" + password + "\n"} {
		if read(path)+"\n" == text {
			continue
		}
		if err := atomicfile.Write(path, []byte(text), 0o600); err != nil {
			return err
		}
		c.unloaded = true
	}
	// The signal would kill a server that hasn't reported a status yet.
	if c.unloaded && c.inputs.server != nil && serverStatus(dataDir) != "" {
		_ = c.inputs.server.process.Signal(syscall.SIGHUP) // it may have ended
		c.unloaded = false
	}
	c.status.change(func(m *dbstatus.Member) { m.Closed = stopped })
	return nil
}

// checkSettings asks PostgreSQL whether it could start with the settings. It needs no more of the data than two files.
func checkSettings(ctx context.Context, settings pgrules.Settings) error {
	dir, err := os.MkdirTemp(runDir, "check")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }() // it ends with the task at the latest
	candidate := filepath.Join(dir, "postgresql.conf")
	err = errors.Join(os.Mkdir(filepath.Join(dir, "global"), 0o700), write(candidate, baseSettings(settings).File()), forgetAlterSystem(dir))
	for _, name := range []string{"PG_VERSION", "global/pg_control"} {
		content, readErr := os.ReadFile(filepath.Join(dataDir, name))
		err = errors.Join(err, readErr, os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
	if err != nil {
		return err
	}

	var messages strings.Builder
	cmd := command(ctx, "postgres", "-D", dir, "-C", "shared_memory_size")
	cmd.Stderr = &messages
	sharedMiB, err := output(cmd)
	if err != nil {
		return errors.New(settingsProblem(messages.String(), err))
	}
	if most := memory() * 3 / 4 / pgrules.MiB; number(sharedMiB) > most {
		return fmt.Errorf("they need %d MiB of shared memory, and three quarters of the database's memory are %d MiB", number(sharedMiB), most)
	}
	return nil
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

// checkGivenSettings is checkSettings for the JSON on standard input.
func checkGivenSettings(ctx context.Context) error {
	text, err := io.ReadAll(os.Stdin)
	if err != nil {
		return err
	}
	settings, err := pgrules.ParseSettings(string(text))
	if err != nil {
		return err
	}
	return checkSettings(ctx, settings)
}

// alterSystemBlocker is where ALTER SYSTEM writes its file. As a directory, it makes that command fail, whose change
// would reach only one copy. Neither pg_basebackup nor pg_rewind copies it.
const alterSystemBlocker = "postgresql.auto.conf.tmp"

// forgetAlterSystem leaves the data in dir without settings of its own.
func forgetAlterSystem(dir string) error {
	const text = "# ALTER SYSTEM is refused. `joule db config` changes the settings of all copies."
	return errors.Join(remove(filepath.Join(dir, alterSystemBlocker)), update(filepath.Join(dir, "postgresql.auto.conf"), text))
}
