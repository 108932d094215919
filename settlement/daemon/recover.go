package daemon

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/joulecloud/joule/raftstore"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/textfile"
)

// RecoverPeer is one server in the list that a recovery is given.
type RecoverPeer struct {
	ID       string `json:"id"`
	Address  string `json:"address"`
	NonVoter bool   `json:"non_voter,omitempty"`
}

// Recovery is what a recovery did, as it is kept in the data directory.
type Recovery struct {
	Time   string        `json:"time"`
	Server string        `json:"server"`
	Peers  []RecoverPeer `json:"peers"` // all servers of the cluster from now on
	Block  uint64        `json:"block"`
	Digest string        `json:"digest"`
	// LedgerUnixMs is the time of that block. Releases up to 0.3 didn't record it.
	LedgerUnixMs int64 `json:"ledger_unix_ms,omitempty"`
}

// Recover makes the servers in peersFile, or with "" this one alone, the whole
// cluster. It is for a cluster that has lost a majority of its servers for
// good: what only the lost ones had is lost. This server must not be running,
// and the same list must be given on every server that is in it. The recovery
// is recorded in the data directory, and shown at every start.
func Recover(cfg Config, peersFile string, log *slog.Logger) (*Recovery, error) {
	dir, err := openDataDir(cfg.DataDir, cfg.Name, log)
	if err != nil {
		return nil, err
	}
	if !dir.state {
		return nil, fmt.Errorf("data_dir: no server ran in %s: there is nothing to recover", cfg.DataDir)
	}
	self := RecoverPeer{ID: dir.id, Address: cfg.RaftAdvertise}
	if self.Address == "" {
		self.Address = cfg.RaftAddr
	}
	out := &Recovery{Server: cfg.Name, Peers: []RecoverPeer{self}}
	if peersFile != "" {
		if out.Peers, err = readPeers(peersFile); err != nil {
			return nil, err
		}
	}
	var peers []raftstore.Peer
	voters := 0
	for _, p := range out.Peers {
		peers = append(peers, raftstore.Peer{ID: p.ID, Addr: p.Address, Nonvoter: p.NonVoter})
		if !p.NonVoter {
			voters++
		}
	}
	if voters == 0 {
		return nil, fmt.Errorf("peers: none of the %d servers has a vote", len(peers))
	}
	rc := raftstore.Default()
	rc.ID = dir.id
	rc.HeartbeatTimeout, rc.ElectionTimeout = raftstore.ClusterHeartbeatTimeout, raftstore.ClusterElectionTimeout
	rc.LeaderLeaseTimeout = raftstore.ClusterLeaderLease
	history, err := cfg.history()
	if err != nil {
		return nil, err
	}
	got, err := node.Recover(node.Config{Raft: rc, DataDir: cfg.DataDir, History: history}, peers, log)
	if err != nil {
		return nil, err
	}
	out.Time, out.Block, out.Digest = time.Now().UTC().Format(time.RFC3339), got.Block, fmt.Sprintf("%x", got.Digest)
	out.LedgerUnixMs = int64(got.Time)
	return out, dir.record(out)
}

func readPeers(path string) ([]RecoverPeer, error) {
	text, err := textfile.Read(path)
	if err != nil {
		return nil, fmt.Errorf("peers: %w", err)
	}
	var peers []RecoverPeer
	dec := json.NewDecoder(strings.NewReader(string(text)))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&peers); err != nil {
		return nil, fmt.Errorf(`peers: %s: want a list such as [{"id": "…", "address": "10.0.0.1:7434"}]: %w`, path, err)
	}
	if len(peers) == 0 {
		return nil, fmt.Errorf("peers: %s names no server", path)
	}
	for i, p := range peers {
		if p.ID == "" || !isHostPort(p.Address) {
			return nil, fmt.Errorf("peers: %s: entry %d wants an id and an address host:port, got %q and %q", path, i+1, p.ID, p.Address)
		}
	}
	return peers, nil
}

// record appends to the directory's list of recoveries.
func (d *dataDir) record(r *Recovery) error {
	line, err := json.Marshal(r)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(d.file(recoverFile), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return fmt.Errorf("record the recovery: %w", err)
	}
	_, err = f.Write(append(line, '\n'))
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// recoveries are the records of earlier recoveries here.
func (d *dataDir) recoveries() ([]Recovery, error) {
	text, err := os.ReadFile(d.file(recoverFile))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read earlier recoveries: %w", err)
	}
	var all []Recovery
	for dec := json.NewDecoder(bytes.NewReader(text)); dec.More(); {
		var r Recovery
		if err := dec.Decode(&r); err != nil {
			return nil, fmt.Errorf("read earlier recoveries in %s: %w", d.file(recoverFile), err)
		}
		all = append(all, r)
	}
	return all, nil
}

// resumeCommand returns the StartRecovery of this server's last recovery, or nil. It is the same
// at each start, so it happens once.
func resumeCommand(all []Recovery) *ledger.Envelope {
	if len(all) == 0 {
		return nil
	}
	r := all[len(all)-1]
	at, err := time.Parse(time.RFC3339, r.Time)
	if err != nil || r.LedgerUnixMs == 0 {
		return nil
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%s\n%s\n%s", r.Server, r.Digest, r.Time))
	return &ledger.Envelope{Key: fmt.Sprintf("resume-%x", sum[:16]),
		Command: &ledger.StartRecovery{Server: r.Server, Since: ledger.Time(r.LedgerUnixMs), At: ledger.Time(at.UnixMilli())}}
}

// noteRecoveries puts this server's recoveries into the journal, where an auditor
// finds them; each gets there once, however often the server starts.
func noteRecoveries(ctx context.Context, n *node.Node, all []Recovery, log *slog.Logger) {
	for _, r := range all {
		cmd := &ledger.NoteRecovery{Server: r.Server, Block: r.Block}
		digest, err := hex.DecodeString(r.Digest)
		at, terr := time.Parse(time.RFC3339, r.Time)
		if err != nil || terr != nil || len(digest) != len(cmd.Digest) {
			log.LogAttrs(ctx, slog.LevelWarn, "a recovery's record can't be read", slog.Any("record", r))
			continue
		}
		copy(cmd.Digest[:], digest)
		cmd.At = ledger.Time(at.UnixMilli())
		// One key for each recovery of each server; names may be longer than keys.
		sum := sha256.Sum256(fmt.Appendf(nil, "%s\n%d\n%s\n%s", r.Server, r.Block, r.Digest, r.Time))
		env := ledger.Envelope{Key: fmt.Sprintf("recovery-%x", sum[:16]), Command: cmd}
		for {
			res, err := n.Submit(ctx, env)
			if err == nil && res.Err() != nil { // it will never be taken
				log.LogAttrs(ctx, slog.LevelError, "cannot note the recovery in the journal", slog.Any("error", res.Err()))
			}
			if err == nil || ctx.Err() != nil {
				break
			}
			log.LogAttrs(ctx, slog.LevelWarn, "cannot note the recovery in the journal yet", slog.Any("error", err))
			select {
			case <-ctx.Done():
			case <-time.After(noteAgain):
			}
		}
	}
}

// noteAgain is the time between two attempts, while there is no leader say.
const noteAgain = 10 * time.Second
