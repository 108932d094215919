package daemon

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/internal/atomicfile"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/provision"
)

// gatewaysFile in data_dir is encrypted like a backup's settings, since it has certificates' keys.
const gatewaysFile = "gateways.sealed"

// gatewaySettings keeps the settings of one gateway for each token, so that every server's backups have
// them, also while a gateway is down. It is safe for concurrent use.
type gatewaySettings struct {
	cfg     *Config
	node    *node.Node
	log     *slog.Logger
	changed chan struct{}

	mu      sync.Mutex
	all     []provision.Gateway
	heardAt map[string]time.Time // by token, when its gateway in all last reported
}

func (c *Config) openGatewaySettings(n *node.Node, log *slog.Logger) *gatewaySettings {
	g := &gatewaySettings{cfg: c, node: n, log: log, changed: make(chan struct{}, 1), heardAt: map[string]time.Time{}}
	if err := g.load(); err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("backups lack the gateways' settings until those connect again", "error", err)
	}
	return g
}

// keep notes what a gateway has reported. It doesn't wait for the disk.
func (g *gatewaySettings) keep(hello *joulev1.GatewayHello, files *joulev1.GatewayFiles) {
	if !g.cfg.backsUpSettings() {
		return
	}
	now := provision.Gateway{Name: hello.Gateway.Name, Token: hello.Gateway.TokenName, FirstSeen: time.Now(),
		Coordinates: hello.Coordinates, Config: files.Config, Files: files.Files}
	g.mu.Lock()
	defer g.mu.Unlock()
	i := slices.IndexFunc(g.all, func(known provision.Gateway) bool { return known.Token == now.Token })
	if i >= 0 && g.all[i].Name != now.Name && time.Since(g.heardAt[now.Token]) < time.Minute {
		return // two gateways share the token
	}
	g.heardAt[now.Token] = time.Now()
	if i < 0 {
		g.all = append(g.all, now)
	} else {
		now.FirstSeen = g.all[i].FirstSeen
		if reflect.DeepEqual(now, g.all[i]) {
			return
		}
		g.all[i] = now
	}
	select {
	case g.changed <- struct{}{}:
	default:
	}
}

// current returns the gateways that haven't been removed, the oldest first.
func (g *gatewaySettings) current() []provision.Gateway {
	g.mu.Lock()
	all := slices.Clone(g.all)
	g.mu.Unlock()
	_ = g.node.ReadHere(func(l *ledger.Ledger) { // fails only while the node starts or stops
		all = slices.DeleteFunc(all, func(known provision.Gateway) bool {
			person, _ := l.Person(known.Token)
			return person.Revoked
		})
	})
	return all
}

func (g *gatewaySettings) firstSeen() (times []time.Time) {
	for _, known := range g.current() {
		times = append(times, known.FirstSeen)
	}
	return times
}

// run writes each change to the disk, until ctx ends.
func (g *gatewaySettings) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-g.changed:
		}
		if err := g.save(); err != nil {
			g.log.WarnContext(ctx, "the gateways' settings can't be kept for the next start", "error", err)
		}
	}
}

func (g *gatewaySettings) save() error {
	key, err := readSecret("secrets_key_file", g.cfg.SecretsKeyFile)
	if err != nil {
		return err
	}
	sealed, err := (&provision.Settings{Gateways: g.current()}).Seal(key)
	if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(g.cfg.DataDir, gatewaysFile), sealed, 0o600)
}

func (g *gatewaySettings) load() error {
	sealed, err := os.ReadFile(filepath.Join(g.cfg.DataDir, gatewaysFile))
	if err != nil {
		return err
	}
	key, err := readSecret("secrets_key_file", g.cfg.SecretsKeyFile)
	if err != nil {
		return err
	}
	saved, err := provision.OpenSettings(sealed, key)
	if err != nil {
		return err
	}
	g.all = saved.Gateways
	return nil
}
