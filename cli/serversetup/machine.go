// Package serversetup makes a machine a settlement server: the first of a cluster, or one that was
// invited. It writes server.hcl, and a directory "server" beside it for the files that this names.
// It also sets up the Nomad server and the gateway that run beside the settlement server.
package serversetup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/provision"
)

// The paths of the Debian package.
const (
	DefaultConfig  = "/etc/joule/server.hcl"
	DefaultDataDir = "/var/lib/joule-server"
)

// Server is a server as others know it.
type Server struct {
	Name    string `json:"name"`
	Address string `json:"address"` // a host name or an IP address
}

// Machine says where a server is set up.
type Machine struct {
	Server
	ConfigPath, DataDir string // absolute
	Bind                string // the IP address to listen on; "": Address, or all if that is a name
	Port, RaftPort      uint64

	Check func(ctx context.Context, configPath string) error // as `joule server --check`

	RunsNomad, RunsGateway bool   // what Init or Join has set up beside the settlement server
	RecoveryKey            string // the file that Init has taken the servers' secrets key from
	BackupPlace            string // a directory or a bucket
	BacksUpLocally         bool   // that is the default directory, on the server's own disk
	VolumesURL             string // "": the cluster has no bucket for volumes
	// NoNomad is why Init set no Nomad server up, although the operator named no Nomad.
	NoNomad error
	// NoGateway is why Restore set no gateway up.
	NoGateway error
	// GatewaySource is the gateway whose settings Restore has used, if any.
	GatewaySource string

	namesNomad bool     // server.hcl described a Nomad before the setup
	made       []string // what a failed setup removes, beside filesDir

	// What server.hcl set before the setup.
	presetBackupDir, presetSecretsKey string
}

func hostPort(host string, port uint64) string {
	return net.JoinHostPort(host, strconv.FormatUint(port, 10))
}

// URL is the address of the server's API.
func (m *Machine) URL() string { return "https://" + hostPort(m.Address, m.Port) }

func (m *Machine) filesDir() string { return filepath.Join(filepath.Dir(m.ConfigPath), "server") }

// listenHost is never a name: Debian resolves a machine's own name to a loopback address.
func (m *Machine) listenHost() string {
	if net.ParseIP(m.Address) == nil {
		return cmp.Or(m.Bind, "0.0.0.0")
	}
	return cmp.Or(m.Bind, m.Address)
}

// setUp writes the files that source returns. It first checks all that it can, because source may
// use an invitation up. finish, unless nil, gets the configuration before that takes its place.
// After a failure the machine is as it was.
func (m *Machine) setUp(ctx context.Context, source func(tempDir string) (*joulev1.ServerFiles, error), finish func(context.Context, string) error) (err error) {
	config, err := m.examine()
	if err != nil {
		return err
	}
	m.namesNomad = namesNomad(config)
	m.presetBackupDir, m.presetSecretsKey = config.Get("backup.dir"), config.Get("secrets_key_file")
	if err := errors.Join(os.MkdirAll(filepath.Dir(m.ConfigPath), 0o755), os.Mkdir(m.filesDir(), 0o700)); err != nil {
		return err
	}
	tempDir := filepath.Join(m.filesDir(), ".setup")
	defer func() {
		if err != nil {
			err = errors.Join(err, os.RemoveAll(m.filesDir()), m.emptyDataDir(), m.removeMade())
		}
	}()
	if err := errors.Join(os.Mkdir(tempDir, 0o700), os.MkdirAll(filepath.Dir(m.DataDir), 0o755), os.MkdirAll(m.DataDir, 0o700)); err != nil {
		return err
	}
	files, err := source(tempDir)
	if err != nil {
		return err
	}
	draft := filepath.Join(tempDir, "server.hcl")
	if err := errors.Join(m.configure(config, files), m.makeBackupDir(config), writeNew(draft, config.Bytes())); err != nil {
		return err
	}
	if err := m.Check(ctx, draft); err != nil {
		return err
	}
	m.VolumesURL = config.Get("volumes.s3.url")
	if err := m.writeNomad(files.Peers); err != nil {
		return err
	}
	if finish != nil {
		if err := finish(ctx, draft); err != nil {
			return err
		}
	}
	if err := m.handToService(draft); err != nil {
		return err
	}
	if err := os.Rename(draft, m.ConfigPath); err != nil {
		return err
	}
	_ = os.RemoveAll(tempDir) // the server is set up either way
	return nil
}

// examine refuses a machine that is a server already or can't listen. It returns what the
// administrator has written into server.hcl so far.
func (m *Machine) examine() (provision.Config, error) {
	config, err := provision.ReadConfig(m.ConfigPath)
	if errors.Is(err, fs.ErrNotExist) {
		config, err = provision.NewConfig(), nil
	}
	if err != nil {
		return config, err
	}
	for _, key := range []string{"data_dir", "name", "listen", "raft_addr", "bootstrap_expect", "tokens_file", "raft_ca_file"} {
		if config.Has(key) {
			return config, fmt.Errorf("%s sets %s: this machine is a server already. Edit that file to change its settings", m.ConfigPath, key)
		}
	}
	if _, err := os.Lstat(m.filesDir()); err == nil {
		return config, fmt.Errorf("%s is there already: move it away", m.filesDir())
	}
	if data, err := m.dataFiles(); err != nil {
		return config, fmt.Errorf("--data-dir: %w", err)
	} else if len(data) > 0 {
		return config, fmt.Errorf("--data-dir: %s isn't empty: it has %s", m.DataDir, data[0].Name())
	}
	for _, port := range []uint64{m.Port, m.RaftPort} {
		ln, err := net.Listen("tcp", hostPort(m.listenHost(), port))
		if err != nil {
			return config, fmt.Errorf("%w: see --port and --raft-port, or --bind for a machine behind NAT", err)
		}
		defer func() { _ = ln.Close() }()
	}
	return config, nil
}

// dataFiles lists the data directory, which may be the root of a disk.
func (m *Machine) dataFiles() ([]fs.DirEntry, error) {
	entries, err := os.ReadDir(m.DataDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return e.Name() == "lost+found" }), err
}

func (m *Machine) emptyDataDir() error {
	entries, err := m.dataFiles()
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(m.DataDir, e.Name())))
	}
	return err
}

// configure stores the files, and sets this server's own keys and then the shared ones.
func (m *Machine) configure(config provision.Config, files *joulev1.ServerFiles) error {
	cert, certErr := m.store("cert.pem", files.CertPem)
	key, keyErr := m.store("key.pem", files.KeyPem)
	for _, kv := range [][2]string{
		{"name", m.Name}, {"data_dir", m.DataDir},
		{"listen", hostPort(m.listenHost(), m.Port)}, {"api_advertise", m.URL()},
		{"raft_addr", hostPort(m.listenHost(), m.RaftPort)}, {"raft_advertise", hostPort(m.Address, m.RaftPort)},
		{"cert_file", cert}, {"key_file", key}, {"raft_cert_file", cert}, {"raft_key_file", key},
	} {
		config.Default(kv[0], kv[1])
	}
	config.SetList("retry_join", slices.Compact(slices.Sorted(slices.Values(append(files.Peers, hostPort(m.Address, m.RaftPort))))))
	return errors.Join(certErr, keyErr, config.Unpack(files, m.store))
}

// store writes a file into the server's directory. A name that is taken gets a number.
func (m *Machine) store(name string, content []byte) (string, error) {
	return storeIn(m.filesDir(), name, content)
}

func storeIn(dir, name string, content []byte) (path string, err error) {
	path = filepath.Join(dir, name)
	for n := 2; ; n++ {
		if err = writeNew(path, content); !errors.Is(err, fs.ErrExist) {
			return path, err
		}
		path = filepath.Join(dir, fmt.Sprint(n, "-", name))
	}
}

func writeNew(path string, content []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	return errors.Join(err, f.Sync(), f.Close())
}
