package pgmember

import (
	"context"
	"errors"
	"maps"
	"os"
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
	if err := c.takeSettings(ctx, items["config"]); err != nil {
		return err
	}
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

// takeSettings accepts the customer's settings if they are valid. That check needs data.
func (c *config) takeSettings(ctx context.Context, text string) error {
	if text == c.checked || !exists(dataDir) {
		return nil
	}
	settings, err := validSettings(ctx, dataDir, text)
	switch {
	case errors.Is(err, errWrongSettings):
		c.status.fault(dbstatus.FaultSettings, "its new settings are ignored", err.Error())
	case err != nil:
		return err
	default:
		c.status.fault(dbstatus.FaultSettings, "", "")
		c.settings = settings
	}
	c.checked = text
	return nil
}

// dropSettings returns to the defaults, until the customer's settings change.
func (c *config) dropSettings() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.settings = nil
}

// checkAgain undoes dropSettings.
func (c *config) checkAgain() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.checked = ""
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
	}
	return settings
}

// closedRules come before the job's rules to refuse all clients. A failover opens nothing, since every member has them.
const closedRules = "host all replicator all scram-sha-256\nhost all all all reject\n"

// stoppedMark begins the rules of a database that `joule db stop` has closed.
const stoppedMark = "# closed\n"

func isStopped() bool { return strings.HasPrefix(read(rulesFile), stoppedMark) }

func (c *config) writeFiles() error {
	settings := baseSettings(keepTextSearch(dataDir, c.settings))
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
