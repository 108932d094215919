package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/notary"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/server"
	"github.com/joulecloud/joule/settlement/textfile"
)

// WitnessConfig is a witness block of server.hcl: an outsider who cosigns the log of receipts.
type WitnessConfig struct {
	URL string `hcl:"url"`
	Key string `hcl:"key"`
	// LogKeyFile has the one key by which the witness knows the log. "": it knows each server's own.
	LogKeyFile string `hcl:"log_key_file,optional"`
}

// witnessesMax keeps a checkpoint within what witnesses and verifiers accept.
const witnessesMax = 16

// witnesses returns the witness blocks, or every fault of them.
func (c *Config) witnesses() ([]notary.Witness, error) {
	var all []notary.Witness
	var errs []error
	for i, block := range c.Witnesses {
		w := notary.Witness{URL: textfile.Trim(block.URL), Key: textfile.Trim(block.Key)}
		if err := w.Validate(); err != nil {
			errs = append(errs, fmt.Errorf("witness[%d].%w", i, err))
		}
		if block.LogKeyFile != "" {
			var err error
			w.LogKey, err = notary.ReadKey(block.LogKeyFile)
			if err != nil {
				errs = append(errs, fmt.Errorf("witness[%d].log_key_file: %w", i, err))
			}
		}
		if slices.ContainsFunc(all, func(other notary.Witness) bool { return other.Key == w.Key }) {
			errs = append(errs, fmt.Errorf("witness[%d].key: an earlier block has %q too", i, w.Key))
		}
		all = append(all, w)
	}
	if len(all) > witnessesMax {
		errs = append(errs, fmt.Errorf("witness: want at most %d blocks, got %d", witnessesMax, len(all)))
	}
	return all, errors.Join(errs...)
}

// serveReceipts makes the notary, and connects it to the API and the other servers.
func (p *parts) serveReceipts(cfg *Config, sc *server.Config) error {
	witnesses, err := cfg.witnesses()
	if err != nil {
		return err
	}
	p.notary, err = notary.New(notary.Config{Dir: cfg.DataDir, Name: cfg.Name, Node: p.node, Voters: p.voters, Witnesses: witnesses, Log: p.log})
	if err != nil {
		return err
	}
	p.agent.SetSealService(p.notary)
	others := sc.TenantAlerts
	sc.Notary = p.notary
	sc.TenantAlerts = func() []*joulev1.Alert { return slices.Concat(others(), p.notary.Alerts()) }
	return nil
}

func (p *parts) voters() (voters []notary.Voter) {
	for _, peer := range p.node.Store().Peers() {
		switch {
		case peer.Nonvoter:
		case peer.ID == p.agent.ID():
			voters = append(voters, notary.Voter{ID: peer.ID})
		default:
			voters = append(voters, notary.Voter{ID: peer.ID, Client: p.agent.SealClient(peer.Addr)})
		}
	}
	return voters
}

// Notary keeps a node's log of receipts as a server does, and signs it alone. It is for benchmarks and
// simulations, which run a node without a server.
type Notary struct {
	notary  *notary.Notary
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// StartNotary starts a Notary with its files in dataDir. poll is how often it reads the journal; 0 is a server's default.
func StartNotary(ctx context.Context, dataDir string, n *node.Node, poll time.Duration, log *slog.Logger) (*Notary, error) {
	const name = "alone"
	voters := func() []notary.Voter { return []notary.Voter{{ID: name}} }
	inner, err := notary.New(notary.Config{Dir: dataDir, Name: name, Node: n, Voters: voters, Poll: poll, Log: log})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	started := &Notary{notary: inner, cancel: cancel}
	started.running.Go(func() { inner.Run(ctx) })
	return started, nil
}

// Receipts returns documents by name, once the notary has caught up with the journal.
func (n *Notary) Receipts(ctx context.Context, names ...string) (*joulev1.Receipts, error) {
	for {
		answer, err := n.notary.Answer(ctx, &notary.Query{Names: names})
		if !errors.Is(err, notary.ErrUnavailable) {
			return answer, err
		}
		select {
		case <-ctx.Done():
			return nil, err
		case <-time.After(time.Second):
		}
	}
}

// Stop returns when the notary's files are closed.
func (n *Notary) Stop() {
	n.cancel()
	n.running.Wait()
}
