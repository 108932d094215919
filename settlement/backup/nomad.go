package backup

import "context"

// nomadName is the archive's file with Nomad's state, which this package neither encrypts nor opens.
const nomadName = "nomad"

// formatWithNomad is the format of a backup with that file. Other backups keep format 1, which every
// release reads.
const formatWithNomad = 2

// NomadState is the state of a cluster's own Nomad.
type NomadState interface {
	// Save returns the state, encrypted.
	Save(ctx context.Context) ([]byte, error)
	// Restore replaces the state. newToken reports that this server's management token has changed.
	Restore(ctx context.Context, saved []byte) (newToken bool, err error)
}

// WithNomad returns m with Nomad's present state, for Write. nomad may be nil. A failure is only noted in
// m, because the ledger must be backed up while Nomad is down too.
func (m Meta) WithNomad(ctx context.Context, nomad NomadState) Meta {
	if nomad == nil {
		return m
	}
	saved, err := nomad.Save(ctx)
	if err != nil {
		m.NomadError = err.Error()
		return m
	}
	m.nomad, m.NomadBytes = &saved, int64(len(saved))
	return m
}
