package daemon

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/cashier/bank"
)

const socketPathMax = 103

func (c *Config) socket() string { return filepath.Join(c.DataDir, "cashier.sock") }

// listenOnSocket needs the store to be open, which shows that an old socket is nobody's. The directory's mode
// keeps other users out.
func (c *Config) listenOnSocket() (net.Listener, error) {
	if err := errors.Join(os.Chmod(c.DataDir, 0o700), os.RemoveAll(c.socket())); err != nil {
		return nil, err
	}
	return net.Listen("unix", c.socket())
}

// Procedure is a call on the cashier's socket.
type Procedure[Req, Resp any] string

// The procedures.
const (
	Status  Procedure[struct{}, cashier.Status]       = "/status"
	Compare Procedure[struct{}, []cashier.Comparison] = "/compare"
	Decide  Procedure[cashier.Decision, cashier.Line] = "/decide"
	Import  Procedure[[]byte, bank.Imported]          = "/import"
)

func (d *Daemon) control() http.Handler {
	mux := http.NewServeMux()
	Status.handle(mux, func(context.Context, struct{}) (cashier.Status, error) { return d.cashier.Status() })
	Compare.handle(mux, func(ctx context.Context, _ struct{}) ([]cashier.Comparison, error) { return d.cashier.Compare(ctx) })
	Decide.handle(mux, d.cashier.Decide)
	Import.handle(mux, func(ctx context.Context, file []byte) (bank.Imported, error) {
		if d.bank == nil {
			return bank.Imported{}, cashier.InputError{Cause: errors.New("the running cashier has no block `bank`")}
		}
		counts, err := d.bank.Import(ctx, d.desks[d.bank], file)
		if err != nil {
			d.cashier.Log.Warn("statement refused", "why", err)
		}
		return counts, err
	})
	return mux
}

func (p Procedure[Req, Resp]) handle(mux *http.ServeMux, do func(context.Context, Req) (Resp, error)) {
	mux.HandleFunc("POST "+string(p), func(w http.ResponseWriter, r *http.Request) {
		var req Req
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 2*bank.FileBytesMax)).Decode(&req); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		resp, err := do(context.WithoutCancel(r.Context()), req) // a person's Ctrl-C shouldn't cut a payment short
		if _, refused := errors.AsType[cashier.InputError](err); refused {
			http.Error(w, err.Error(), http.StatusBadRequest)
		} else if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		} else {
			_ = json.NewEncoder(w).Encode(resp)
		}
	})
}

// Call asks the cashier that runs by a configuration. A refusal is a cashier.InputError.
func (p Procedure[Req, Resp]) Call(ctx context.Context, cfg *Config, req Req) (resp Resp, _ error) {
	body, err := json.Marshal(req)
	if err != nil {
		return resp, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://cashier"+string(p), bytes.NewReader(body))
	if err != nil {
		return resp, err
	}
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", cfg.socket())
	}}
	answer, err := transport.RoundTrip(request)
	if err != nil {
		return resp, fmt.Errorf("no answer from the cashier, which must run on this machine: %w", err)
	}
	defer func() { _ = answer.Body.Close() }()
	if answer.StatusCode == http.StatusOK {
		err = json.NewDecoder(answer.Body).Decode(&resp)
		return resp, err
	}
	text, _ := io.ReadAll(answer.Body)
	if err = errors.New(strings.TrimSpace(string(text))); answer.StatusCode == http.StatusBadRequest {
		err = cashier.InputError{Cause: err}
	}
	return resp, err
}
