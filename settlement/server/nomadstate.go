package server

import (
	"context"
	"io"
	"os"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/backup"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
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
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return "", err
	}
	var saved []byte
	_, err = backup.Read(file, backup.Handler{Nomad: func(r io.Reader) (err error) {
		saved, err = io.ReadAll(r)
		return err
	}})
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
