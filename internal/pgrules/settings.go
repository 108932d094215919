package pgrules

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Settings are PostgreSQL's parameters, by their names in lower case.
type Settings map[string]string

// ParseSettings reads a customer's settings from a JSON object, and checks each. An empty text has none.
func ParseSettings(text string) (Settings, error) {
	settings := Settings{}
	if strings.TrimSpace(text) == "" {
		return settings, nil
	}
	var given Settings
	if err := json.Unmarshal([]byte(text), &given); err != nil {
		return nil, fmt.Errorf("the settings must be a JSON object of strings: %w", err)
	}
	for _, name := range given.Names() {
		if err := CheckSetting(name, given[name]); err != nil {
			return nil, err
		}
		settings[name] = given[name]
	}
	return settings, nil
}

// Names returns the names in order.
func (s Settings) Names() []string { return slices.Sorted(maps.Keys(s)) }

// File returns the settings in the syntax of postgresql.conf.
func (s Settings) File() string {
	escape := strings.NewReplacer(`\`, `\\`, `'`, `''`)
	var file strings.Builder
	for _, name := range s.Names() {
		fmt.Fprintf(&file, "%s = '%s'\n", name, escape.Replace(s[name]))
	}
	return file.String()
}

const settingBytesMax = 1000

var (
	settingName = regexp.MustCompile(`^[a-z_][a-z0-9_]*(\.[a-z_][a-z0-9_]*)?$`)
	controls    = regexp.MustCompile(`[\x00-\x1f\x7f]`)

	// reserved matches the parameters that failover, backups or the disk budget depend on, besides those in Fixed.
	reserved = regexp.MustCompile(`^(include.*|archive_.*|recovery_.*|primary_.*|promote_.*|restore_command|ssl.*|` +
		`synchronous_.*|unix_socket_.*|port|data_directory|config_file|ident_file|external_pid_file|hot_standby|fsync|` +
		`full_page_writes|data_sync_retry|password_encryption|logging_collector|log_destination|lc_messages|` +
		`default_transaction_read_only|transaction_.*|allow_alter_system)$`)
)

// CheckSetting refuses a parameter that a customer can't set. PostgreSQL checks the rest.
func CheckSetting(name, value string) error {
	_, fixed := Fixed(Disk{})[name]
	switch {
	case len(name) > 127 || !settingName.MatchString(name):
		return fmt.Errorf("%.60q is no name of a PostgreSQL parameter", name)
	case fixed || reserved.MatchString(name):
		return fmt.Errorf("%s can't be set, because failover, backups or the disk budget depend on it", name)
	case len(value) > settingBytesMax || controls.MatchString(value):
		return fmt.Errorf("%s: must be one line of at most %d bytes (got %.60q)", name, settingBytesMax, value)
	}
	return nil
}

func megabytes(bytes int64) string { return strconv.FormatInt(bytes/MiB, 10) + "MB" }

// Defaults returns the settings that a customer may change.
func Defaults(memory int64, disk Disk) Settings {
	return Settings{
		"shared_buffers":       megabytes(memory / 4),
		"effective_cache_size": megabytes(memory * 3 / 4),
		"work_mem":             megabytes(max(memory/256, 4*MiB)),
		"maintenance_work_mem": megabytes(min(memory/16, 2047*MiB)),
		"temp_file_limit":      megabytes(disk.Budget() / 4),

		"default_text_search_config": "pg_catalog.english", // as initdb chooses

		"max_connections":           "100",
		"max_worker_processes":      "8",
		"max_prepared_transactions": "0",
		"max_locks_per_transaction": "64",
	}
}

// Fixed returns the settings that are the same in every role, and that a customer can't change.
func Fixed(disk Disk) Settings {
	return Settings{
		"listen_addresses":               "127.0.0.1",
		"unix_socket_directories":        "/dev/shm",
		"hba_file":                       "/dev/shm/pg_hba.conf",
		"restart_after_crash":            "off", // a standby is quicker
		"superuser_reserved_connections": "5",   // for the supervisor, backups and `joule db connect`
		"max_wal_senders":                "10",
		"max_replication_slots":          "10",
		"wal_retrieve_retry_interval":    "100ms",
		"wal_receiver_timeout":           "5s",
		"wal_receiver_status_interval":   "1s",

		"max_wal_size":           megabytes(max(disk.WALMax()/3, 2*SegmentBytes)),
		"min_wal_size":           megabytes(max(min(disk.WALMax()/8, 80*MiB), 2*SegmentBytes)),
		"wal_keep_size":          megabytes(min(disk.WALMax()/4, 128*MiB)), // for pg_rewind, and for standbys that return
		"max_slot_wal_keep_size": megabytes(disk.BacklogMax()),
	}
}

// Raise sets each parameter to at least its floor. A standby can't start with less of some than its primary has.
func (s Settings) Raise(floors map[string]int) {
	for name, floor := range floors {
		value, err := strconv.Atoi(s[name])
		if err == nil && value < floor {
			s[name] = strconv.Itoa(floor)
		}
	}
}

// SynchronousStandbys returns the value of synchronous_standby_names with which commits wait for all the copies.
func SynchronousStandbys(copies []string) string {
	if len(copies) == 0 {
		return `FIRST 1 ("nobody")`
	}
	return fmt.Sprintf(`FIRST %d ("%s")`, len(copies), strings.Join(copies, `","`))
}
