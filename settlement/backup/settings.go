package backup

import (
	"errors"
	"io"
)

// settingsName is the archive's file with the servers' settings, which this package neither encrypts nor opens.
const settingsName = "settings"

// formatWithSettings is the format of a backup with that file.
const formatWithSettings = 3

// SettingsSource is a server's configuration and the files that it names.
type SettingsSource interface {
	// Save returns them, encrypted.
	Save() ([]byte, error)
	// Restore takes over what a running server can, and returns what the operator should know.
	Restore(saved []byte) (note string, err error)
}

// WithSettings returns m with the server's present settings, for Write. source may be nil. A failure is
// only noted in m, as in WithNomad.
func (m Meta) WithSettings(source SettingsSource) Meta {
	if source == nil {
		return m
	}
	saved, err := source.Save()
	if err != nil {
		m.SettingsError = err.Error()
		return m
	}
	m.settings, m.SettingsBytes = &saved, int64(len(saved))
	return m
}

// errFound ends a Read early.
var errFound = errors.New("found")

// ReadSettings returns a backup's encrypted settings; nil if it has none. It doesn't read the journal.
func ReadSettings(r io.Reader) (saved []byte, _ error) {
	_, err := Read(r, Handler{
		Meta: func(m *Meta) error {
			if m.SettingsBytes == 0 {
				return errFound
			}
			return nil
		},
		Settings: func(r io.Reader) (err error) {
			saved, err = io.ReadAll(r)
			if err != nil {
				return err
			}
			return errFound
		},
	})
	if !errors.Is(err, errFound) {
		return nil, errors.Join(err, ErrDamaged)
	}
	return saved, nil
}
