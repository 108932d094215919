package admin

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
)

// The hints that more than one command gives.
const (
	hintPeers = "`joule operator raft peers` lists the servers"
	hintYes   = "add --yes to confirm"
)

// chunkBytes is the size of a piece of a backup on its way.
const chunkBytes = 32 << 10

func operatorCommand(b *frame.Builder) *cli.Command {
	raft := []*cli.Command{
		b.Command(frame.Leaf{Name: "peers", Usage: "list the servers of the cluster", Run: listPeers}),
		b.Command(frame.Leaf{
			Name: "remove-peer", Usage: "remove a server from the cluster", Args: []string{"SERVER"}, NotFound: hintPeers,
			Description: "SERVER is a name, an ID or an address. Send the command to any server, preferably one that stays. Example: joule operator raft remove-peer s3 --yes",
			Flags: []cli.Flag{
				&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do it", DisableDefaultText: true},
				&cli.BoolFlag{Name: "force", Usage: "remove it even if no healthy majority remains", DisableDefaultText: true},
			},
			Run: removePeer,
		}),
	}
	if b.Deps.Recover != nil {
		raft = append(raft, b.Command(frame.Leaf{
			Name: "recover", Usage: "rebuild the cluster from the surviving servers after losing quorum",
			Description: "Stop the server first. Data that only the lost servers had is lost. With --peers, run this with the same file on every server " +
				"that it lists. Without --peers, this server becomes the only member, and the others rejoin with empty data directories. " +
				"Example: joule operator raft recover --config server.hcl --yes",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "config", Usage: "the server's configuration `FILE` (required)"},
				&cli.StringFlag{Name: "peers", Usage: "`FILE` that lists the new cluster's servers: [{\"id\": \"…\", \"address\": \"HOST:PORT\"}]"},
				&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do it", DisableDefaultText: true},
			},
			Run: recoverCluster,
		}))
	}
	snapshot := []*cli.Command{
		b.Command(frame.Leaf{
			Name: "save", Slow: "saving the backup", Usage: "back up the ledger and its whole history to a file", Args: []string{"FILE"},
			Description: "FILE is never overwritten. Any server can make the backup. Example: joule operator snapshot save joule.backup",
			Run:         saveSnapshot,
		}),
	}
	if b.Deps.Backup != nil {
		snapshot = append(snapshot,
			b.Command(frame.Leaf{Name: "inspect", Slow: "reading the backup", Usage: "show a backup's metadata", Args: []string{"FILE"},
				Run: func(in *frame.Invocation) error { return showBackup(in, false) }}),
			b.Command(frame.Leaf{Name: "verify", Usage: "verify a backup's checksums, block chain, digest and balances", Args: []string{"FILE"},
				Run: func(in *frame.Invocation) error { return showBackup(in, true) }}))
	}
	snapshot = append(snapshot, b.Command(frame.Leaf{
		Name: "restore", Slow: "restoring the backup", Usage: "restore a backup into an empty cluster, or only Nomad's state", Args: []string{"FILE"},
		Description: "Any server can take the backup. Example: joule operator snapshot restore joule.backup --yes --timeout 10m",
		Flags: []cli.Flag{&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do it", DisableDefaultText: true},
			&cli.BoolFlag{Name: "without-nomad", Usage: "restore only the ledger, and leave Nomad's state as it is", DisableDefaultText: true},
			&cli.BoolFlag{Name: "only-nomad", Usage: "restore only Nomad's state, which is lost, and leave the ledger as it is", DisableDefaultText: true}},
		Run: restoreSnapshot,
	}))
	return frame.Group("operator", "manage the settlement servers", tokenCommand(b),
		frame.Group("raft", "manage the cluster's Raft peers", raft...),
		frame.Group("certs", "manage server certificates", renewCertsCommand(b)),
		frame.Group("snapshot", "backups", snapshot...),
		frame.Group("recovery", "finish a restore or a quorum recovery", confirmRecoveryCommand(b)))
}

// operatorCall makes one call of the operators' service within --timeout.
func operatorCall[Req, Resp any](in *frame.Invocation, method func(joulev1connect.OperatorServiceClient, context.Context, *Req) (*Resp, error), req *Req) (*Resp, error) {
	c, err := operatorClient(in)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(in.CLI.Context, in.Timeout)
	defer cancel()
	resp, err := method(c, ctx, req)
	if err != nil {
		return nil, in.Explain(err)
	}
	return resp, nil
}

func operatorClient(in *frame.Invocation) (joulev1connect.OperatorServiceClient, error) {
	return frame.Dial(in, client.DialOperator)
}

// irreversible refuses what can't be undone unless --yes was given.
func irreversible(in *frame.Invocation, what string) error {
	if in.CLI.Bool("yes") {
		return nil
	}
	return frame.Invalidf(hintYes, "%s can't be undone", what)
}

func listPeers(in *frame.Invocation) error {
	r, err := operatorCall(in, joulev1connect.OperatorServiceClient.ListPeers, &joulev1.ListPeersRequest{})
	if err != nil {
		return err
	}
	return in.Result(r, 0, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "NAME"}, output.Column{Title: "ID"}, output.Column{Title: "ADDRESS"},
			output.Column{Title: "STATE"}, output.Column{Title: "VOTER"}, output.Column{Title: "COMMITTED", Align: output.Right},
			output.Column{Title: "APPLIED", Align: output.Right}, output.Column{Title: "LAG", Align: output.Right},
			output.Column{Title: "CONTACT", Align: output.Right}, output.Column{Title: "HEALTHY"}, output.Column{Title: "PROBLEM"})
		for _, p := range r.GetPeers() {
			contact := "never"
			if p.GetLastContactMs() >= 0 {
				contact = (time.Duration(p.GetLastContactMs()) * time.Millisecond).String()
			}
			t.Row(p.GetName(), p.GetId(), p.GetAddress(), p.GetState(), yesNo(p.GetVoter()), fmt.Sprint(p.GetCommitIndex()),
				fmt.Sprint(p.GetAppliedIndex()), fmt.Sprint(p.GetLag()), contact, yesNo(p.GetHealthy()), p.GetProblem())
		}
		return t.Write(w)
	})
}

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

func removePeer(in *frame.Invocation) error {
	if err := irreversible(in, "removing a server"); err != nil {
		return err
	}
	r, err := operatorCall(in, joulev1connect.OperatorServiceClient.RemovePeer, &joulev1.RemovePeerRequest{Peer: in.Arg(0), Force: in.CLI.Bool("force")})
	if err != nil {
		return err
	}
	return in.Done(r, 0, "server %s (%s) removed: %d voters left", r.GetName(), r.GetId(), r.GetVoters())
}

func recoverCluster(in *frame.Invocation) error {
	config, err := in.Required("config")
	if err != nil {
		return err
	}
	if err := irreversible(in, "a recovery"); err != nil {
		return err
	}
	r, err := in.Deps.Recover(config, in.CLI.String("peers"))
	if err != nil {
		return err
	}
	return in.Value(r, func(w io.Writer) error {
		var f output.Fields
		f.Add("recovered", "%s", r.Server)
		for _, p := range r.Peers {
			f.Add("server", "%s", p)
		}
		f.Add("block", "%d, digest %s", r.Block, r.Digest)
		if err := f.Write(w); err != nil {
			return err
		}
		return writeRecoveryChecks(w, r.LostAfterUnixMs)
	})
}

func saveSnapshot(in *frame.Invocation) (err error) {
	c, err := operatorClient(in)
	if err != nil {
		return err
	}
	path := in.Arg(0)
	if _, err := os.Lstat(path); err == nil {
		return frame.Conflict(fmt.Errorf("%s: already exists, and is never overwritten", path))
	}
	ctx, _, cancel := progressing(in)
	defer cancel()
	s, err := c.SaveSnapshot(ctx, &joulev1.SaveSnapshotRequest{})
	if err != nil {
		return in.Explain(client.Rebuild(in.CLI.String("addr"), err))
	}
	defer func() { _ = s.Close() }()
	tmp, err := os.CreateTemp(filepath.Dir(path), ".joule-backup-")
	if err != nil {
		return frame.Invalid(err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.Remove(tmp.Name()))
		}
	}()
	var size int64
	for s.Receive() {
		in.Progressed()
		n, err := tmp.Write(s.Msg().GetChunk())
		size += int64(n)
		if err != nil {
			return errors.Join(err, tmp.Close())
		}
	}
	if err := s.Err(); err != nil {
		return errors.Join(in.Explain(client.Rebuild(in.CLI.String("addr"), err)), tmp.Close())
	}
	if err := errors.Join(tmp.Sync(), tmp.Close()); err != nil {
		return err
	}
	if err := renameNew(tmp.Name(), path, os.Link); err != nil {
		return err
	}
	if saved, err := in.Deps.Backup(path, false); err == nil && saved.NomadError != "" {
		in.Hint("the backup has the ledger but not Nomad's state: %s", saved.NomadError)
	}
	return in.Value(struct {
		File  string `json:"file"`
		Bytes int64  `json:"bytes"`
	}{path, size}, func(w io.Writer) error {
		_, err := fmt.Fprintf(w, "saved %s: %d bytes; check it with `joule operator snapshot verify %s`\n", output.Clean(path), size, output.Clean(path))
		return err
	})
}

// progressing returns a context that ends when nothing moved for --timeout,
// until stop is called.
func progressing(in *frame.Invocation) (ctx context.Context, stop func(), cancel func()) {
	ctx, end := context.WithCancelCause(in.CLI.Context)
	timer := time.AfterFunc(in.Timeout, func() { end(context.DeadlineExceeded) })
	in.Progressed = func() { timer.Reset(in.Timeout) }
	stop = func() { timer.Stop() }
	return ctx, stop, func() { stop(); end(nil) }
}

func showBackup(in *frame.Invocation, verify bool) error {
	m, err := in.Deps.Backup(in.Arg(0), verify)
	if err != nil {
		return frame.Invalid(err)
	}
	return in.Value(m, func(w io.Writer) error {
		var f output.Fields
		f.Add("created", "%s by %s, version %s", m.Created, m.Server, m.Program)
		if m.Address != "" {
			f.Add("address", "%s", m.Address)
		}
		f.Add("block", "%d", m.Block)
		f.Add("digest", "%s", m.Digest)
		f.Add("ledger time", "%s", render.Moment(m.LedgerUnixMs))
		f.Add("content", "%d journal entries, %d accounts, %d leases", m.Entries, m.Accounts, m.Leases)
		if m.NomadBytes > 0 {
			f.Add("Nomad's state", "%d bytes, encrypted with the servers' secrets_key_file", m.NomadBytes)
		}
		if m.NomadError != "" {
			f.Add("Nomad's state", "missing: %s", m.NomadError)
		}
		if m.SettingsBytes > 0 {
			f.Add("settings", "%d bytes, encrypted. `joule server restore` needs only this file and the recovery key", m.SettingsBytes)
		}
		if m.SettingsError != "" {
			f.Add("settings", "missing: %s", m.SettingsError)
		}
		if m.Verified {
			f.Add("verdict", "checksums, block chain, digest and balances are valid")
		}
		return f.Write(w)
	})
}

func restoreSnapshot(in *frame.Invocation) error {
	if in.CLI.Bool("only-nomad") && in.CLI.Bool("without-nomad") {
		return frame.Invalidf("", "--only-nomad: can't be given together with --without-nomad")
	}
	if err := irreversible(in, "a restore"); err != nil {
		return err
	}
	c, err := operatorClient(in)
	if err != nil {
		return err
	}
	resp, err := sendBackup(in, c, in.Arg(0))
	if err != nil {
		return err
	}
	return in.Result(resp, 0, func(w io.Writer) error {
		if in.CLI.Bool("only-nomad") {
			return writeStoppedJobs(w, resp.GetStoppedJobs())
		}
		if _, err := fmt.Fprintf(w, "restored block %d, digest %s\n", resp.GetBlock(), output.Clean(resp.GetDigest())); err != nil {
			return err
		}
		return writeRecoveryChecks(w, resp.GetLostAfterUnixMs())
	})
}

func writeStoppedJobs(w io.Writer, jobs []string) error {
	text := "restored Nomad's state; the ledger is unchanged\n"
	if len(jobs) > 0 {
		text += "These jobs are newer than the backup, or may have changed or ended since, so they are stopped. Tell their customers:\n"
	}
	for _, job := range jobs {
		text += "  " + output.Clean(job) + "\n"
	}
	_, err := io.WriteString(w, text+"Secrets and API keys are as they were at the backup: docs/guides/operator/recovery.md#restoring-only-nomads-state\n")
	return err
}

// sendBackup has a server restore a backup.
func sendBackup(in *frame.Invocation, c joulev1connect.OperatorServiceClient, path string) (*joulev1.RestoreSnapshotResponse, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, frame.Invalid(err)
	}
	defer func() { _ = f.Close() }()
	r := bufio.NewReaderSize(f, chunkBytes)
	if _, err := r.Peek(1); err != nil {
		return nil, frame.Invalidf("", "%s is no backup: it is empty, or not a file", path)
	}
	ctx, sent, cancel := progressing(in)
	defer cancel()
	s, err := c.RestoreSnapshot(ctx)
	if err != nil {
		return nil, in.Explain(client.Rebuild(in.CLI.String("addr"), err))
	}
	buf := make([]byte, chunkBytes)
	for {
		n, rerr := r.Read(buf)
		if n > 0 {
			in.Progressed()
			if err := s.Send(&joulev1.RestoreSnapshotRequest{Chunk: buf[:n], WithoutNomad: in.CLI.Bool("without-nomad"), OnlyNomad: in.CLI.Bool("only-nomad")}); err != nil {
				break // the answer says why
			}
		}
		if errors.Is(rerr, io.EOF) {
			break
		}
		if rerr != nil {
			return nil, rerr
		}
	}
	sent() // from here on it takes as long as it takes; Ctrl-C gives up waiting
	resp, err := s.CloseAndReceive()
	if err != nil {
		return nil, in.Explain(client.Rebuild(in.CLI.String("addr"), err))
	}
	if resp.NomadNote != "" {
		in.Hint("%s", resp.NomadNote)
	}
	return resp, nil
}
