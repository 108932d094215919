package backup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

type fakeNomad struct {
	NomadState
	err error
}

func (f fakeNomad) Save(context.Context) ([]byte, error) { return []byte("sealed"), f.err }

func TestNomadState(t *testing.T) {
	for _, tt := range []struct {
		name         string
		nomad        NomadState
		format       int
		state, fault string
	}{
		{name: "the operator's Nomad", format: 1},
		{name: "the cluster's own", nomad: fakeNomad{}, format: 2, state: "sealed"},
		{name: "down", nomad: fakeNomad{err: errors.New("no leader")}, format: 1, fault: "no leader"},
	} {
		var file bytes.Buffer
		source := Source{State: ledger.New().Capture().State(), Blocks: func(func([]byte, error) bool) {}}
		if err := Write(&file, Meta{}.WithNomad(t.Context(), tt.nomad), source); err != nil {
			t.Fatal(err)
		}
		var state []byte
		meta, err := Read(&file, Handler{Nomad: func(r io.Reader) (err error) {
			state, err = io.ReadAll(r)
			return err
		}})
		if err != nil {
			t.Fatal(err)
		}
		if meta.Format != tt.format || string(state) != tt.state || meta.NomadError != tt.fault {
			t.Errorf("%s: got format %d, state %q and error %q", tt.name, meta.Format, state, meta.NomadError)
		}
	}
}
