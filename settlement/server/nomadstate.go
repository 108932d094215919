package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/backup"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/nomad"
)

// metaWithNomad begins a backup with Nomad's state. While it waits for Nomad, it sends empty chunks, since the
// client gives up on a silent server.
func (o operatorService) metaWithNomad(ctx context.Context, out chunks) (backup.Meta, error) {
	done := make(chan backup.Meta, 1)
	go func() {
		done <- backup.Meta{Server: o.cfg.Name, Address: o.cfg.URL, Program: o.cfg.Version}.WithSettings(o.cfg.Settings).WithNomad(ctx, o.cfg.NomadState)
	}()
	for {
		select {
		case meta := <-done:
			return meta, nil
		case <-time.After(time.Second):
		}
		if _, err := out.Write(nil); err != nil {
			return backup.Meta{}, err
		}
	}
}

// restoreNomad restores Nomad's part of a verified backup, and returns what the operator should know of it.
// It runs before the ledger's restore, which can't be repeated.
func (o operatorService) restoreNomad(ctx context.Context, file *os.File, meta *backup.Meta, skip bool) (note string, err error) {
	switch {
	case meta.NomadBytes == 0 && o.cfg.NomadState == nil:
		return "", nil
	case meta.NomadBytes == 0:
		return "the backup doesn't have Nomad's state: customers must submit their jobs and secrets again", nil
	case skip:
		return "Nomad's state was left as it is", nil
	case o.cfg.NomadState == nil:
		return "", invalid("snapshot: has Nomad's state, but this server runs no Nomad of its own (server.hcl has no nomad_server block): --without-nomad restores only the ledger")
	}
	// A server that is just joining has no history yet, but shares the Nomad of a cluster that has.
	if err := o.node.Read(node.WithConsistency(ctx, node.Leader), func(*ledger.Ledger) error { return nil }); err != nil {
		return "", err
	}
	if o.node.Status().Block > 0 {
		return "", refuse(joulev1.ErrorReason_ERROR_REASON_EXISTS, "%v", node.ErrHistory)
	}
	saved, err := readNomadState(file)
	if err != nil {
		return "", err
	}
	// A restore that stops half way could leave this server with a token that Nomad no longer knows.
	newToken, err := o.cfg.NomadState.Restore(context.WithoutCancel(ctx), saved)
	if err != nil {
		return "", invalid("snapshot: can't restore Nomad's state: %v. The ledger is unchanged; --without-nomad restores it alone", err)
	}
	if newToken && len(o.cfg.Cluster.Peers()) > 1 {
		return "restored Nomad's state, with its management token: copy the nomad_token_file of " + o.cfg.Name + " to the other servers", nil
	}
	return "restored Nomad's state", nil
}

func readNomadState(file *os.File) (saved []byte, _ error) {
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	_, err := backup.Read(file, backup.Handler{Nomad: func(r io.Reader) (err error) {
		saved, err = io.ReadAll(r)
		return err
	}})
	return saved, err
}

// restoreOnlyNomad restores Nomad's part of a verified backup of this cluster, and leaves the ledger as it is.
func (o operatorService) restoreOnlyNomad(ctx context.Context, file *os.File, meta *backup.Meta) (*joulev1.RestoreSnapshotResponse, error) {
	own, hasOwn := o.cfg.NomadState.(interface { // backup.NomadState is released, so it can't gain a method
		RestoreAlone(context.Context, []byte, time.Time, func(time.Time) (map[nomad.JobID]time.Time, error)) ([]string, error)
	})
	if !hasOwn {
		return nil, invalid("only_nomad: this server runs no Nomad of its own (server.hcl has no nomad_server block)")
	}
	if meta.NomadBytes == 0 {
		return nil, invalid("snapshot: doesn't have Nomad's state: choose a backup from before Nomad failed")
	}
	if err := o.checkOwnBackup(ctx, meta); err != nil {
		return nil, err
	}
	saved, err := readNomadState(file)
	if err != nil {
		return nil, err
	}
	stopped, err := own.RestoreAlone(context.WithoutCancel(ctx), saved, time.UnixMilli(meta.LedgerUnixMs), o.runningAt)
	if errors.Is(err, nomad.ErrUnreachable) {
		o.log.WarnContext(ctx, "Nomad's state may be restored", "stopped_jobs", stopped, "error", err)
		return nil, refuse(joulev1.ErrorReason_ERROR_REASON_UNAVAILABLE,
			"%v. Try again: if Nomad then hasn't lost its state, the restore has worked, and the log of %s lists the stopped jobs", err, o.cfg.Name)
	}
	if err != nil {
		return nil, invalid("snapshot: can't restore Nomad's state: %v", err)
	}
	o.log.WarnContext(ctx, "restored Nomad's state", "stopped_jobs", stopped) // in case the operator no longer waits
	return &joulev1.RestoreSnapshotResponse{Block: meta.Block, Digest: meta.Digest, StoppedJobs: stopped}, nil
}

// checkOwnBackup refuses a backup whose history this ledger doesn't continue. Its namespaces may be other customers' here.
func (o operatorService) checkOwnBackup(ctx context.Context, meta *backup.Meta) error {
	if err := o.node.Read(node.WithConsistency(ctx, node.Consistent), func(*ledger.Ledger) error { return nil }); err != nil {
		return err
	}
	blocks, hasDigests := o.history.(interface { // History is released too
		DigestOf(block uint64) (ledger.Digest, bool, error)
	})
	if !hasDigests {
		return refuse(joulev1.ErrorReason_ERROR_REASON_UNAVAILABLE, "this server has no journal")
	}
	digest, has, err := blocks.DigestOf(meta.Block)
	if err != nil {
		return err
	}
	if !has || fmt.Sprintf("%x", digest) != meta.Digest {
		return invalid("snapshot: its block %d isn't in this ledger: the backup is of another cluster, or newer than the ledger", meta.Block)
	}
	return nil
}

// runningAt returns the jobs that had an open lease at some time, each with the opening of its oldest such lease.
func (s *Server) runningAt(at time.Time) (since map[nomad.JobID]time.Time, err error) {
	const leasesPerRead = 4096
	when := ledger.Time(at.UnixMilli())
	since = map[nomad.JobID]time.Time{}
	for id, more := ledger.LeaseID(0), true; more && err == nil; {
		err = s.node.ReadHere(func(l *ledger.Ledger) {
			for range leasesPerRead {
				id = l.NextLease(id)
				var lease ledger.Lease
				lease, more = l.Lease(id)
				if !more {
					return
				}
				customer, _ := l.CustomerByID(lease.Customer)
				job := nomad.JobID{Namespace: customer.Namespace, ID: lease.Job}
				wasOpen := lease.Opened <= when && (lease.Reason == ledger.CloseNone || lease.Closed >= when)
				if wasOpen && since[job].IsZero() {
					since[job] = time.UnixMilli(int64(lease.Opened))
				}
			}
		})
	}
	return since, err
}

// restoreSettings takes over what a running server can of a backup's settings, and returns what the operator should know.
func (o operatorService) restoreSettings(file *os.File) (note string, _ error) {
	if o.cfg.Settings == nil {
		return "", nil
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return "", err
	}
	saved, err := backup.ReadSettings(file)
	if saved == nil {
		return "", err
	}
	return o.cfg.Settings.Restore(saved)
}
