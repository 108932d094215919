package frame

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/internal/receipt/pinned"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/textfile"
)

// ReceiptLog is a client of the cluster's log of receipts, with what the login has pinned of it.
type ReceiptLog struct {
	*pinned.Log
	Kept bool // the pins outlast this command, since there is a saved login

	in  *Invocation
	api joulev1connect.ReceiptServiceClient
}

// ReceiptLog dials the server.
func (in *Invocation) ReceiptLog() (*ReceiptLog, error) {
	api, err := Dial(in, client.DialReceipts)
	if err != nil {
		return nil, err
	}
	dir := ""
	// With --addr beside --context, the server may be of another cluster.
	if in.Login != nil && in.Login.Addr == in.CLI.String("addr") {
		dir = in.Login.ReceiptsDir()
	}
	log, err := pinned.Open(dir)
	return &ReceiptLog{Log: log, Kept: dir != "", in: in, api: api}, err
}

// State asks for the newest checkpoint. It checks nothing.
func (l *ReceiptLog) State() (*joulev1.LogState, error) {
	ctx, cancel := context.WithTimeout(l.in.CLI.Context, l.in.Timeout)
	defer cancel()
	return l.api.GetLog(ctx, &joulev1.GetLogRequest{KnownSize: l.KnownSize()})
}

// Advance is pinned.Log.Advance. If the login has pinned nothing yet, it also pins the former policies.
func (l *ReceiptLog) Advance(state *joulev1.LogState) (*receipt.Policy, error) {
	if l.PolicyText() != nil || !l.Kept {
		return l.Log.Advance(state)
	}
	withFormer, err := l.State()
	if err != nil {
		l.in.Hint("the former keys for older receipts aren't pinned: %v", err)
	}
	return l.Pin(withFormer, func() (*receipt.Policy, error) { return l.Log.Advance(state) })
}

// Pin runs pinCurrent. If that succeeds, it also pins the former policies of the logs that weren't pinned before.
func (l *ReceiptLog) Pin(state *joulev1.LogState, pinCurrent func() (*receipt.Policy, error)) (*receipt.Policy, error) {
	former, formerErr := l.Unpinned(state)
	policy, err := pinCurrent()
	if err != nil {
		return nil, err
	}
	if err := errors.Join(formerErr, l.Inherit(former)); err != nil {
		l.in.Hint("the former keys for older receipts aren't pinned: %v", err)
	} else if len(former) > 0 {
		l.in.Hint("this login also pins the cluster's former keys, for receipts of their time")
	}
	return policy, nil
}

// Get asks for one page of documents. It checks nothing.
func (l *ReceiptLog) Get(req *joulev1.GetReceiptsRequest) (*joulev1.Receipts, error) {
	ctx, cancel := context.WithTimeout(l.in.CLI.Context, l.in.Timeout)
	defer cancel()
	req.KnownSize = l.KnownSize()
	return l.api.GetReceipts(ctx, req)
}

// ReceiptFault gives an error of verifying or pinning its exit code and hint.
func ReceiptFault(err error) error {
	switch {
	case errors.Is(err, receipt.ErrFormat):
		return Invalid(err)
	case errors.Is(err, pinned.ErrNewLog):
		return Failf(ExitInternal, "if the operator confirms this, `joule login URL` pins the new log; older receipts still verify", "%w", err)
	}
	return Failf(ExitInternal, "", "%w", err)
}

// ReadReceipt reads a receipt or a checkpoint as people pass it on: in any encoding, with any line
// ends, and with blank lines around it.
func ReadReceipt(path string) ([]byte, error) {
	text, err := textfile.ReadBytes(path, receipt.FileMax)
	if err != nil {
		return nil, Invalid(err)
	}
	return decodeReceipt(path, text)
}

// ReceiptArgument is ReadReceipt, and reads standard input for "-".
func (in *Invocation) ReceiptArgument(path string) ([]byte, error) {
	if path != "-" {
		return ReadReceipt(path)
	}
	if in.Deps.In == nil {
		return nil, nil
	}
	text, err := io.ReadAll(io.LimitReader(in.Deps.In, receipt.FileMax+1))
	if err != nil {
		return nil, Invalid(fmt.Errorf("standard input: %w", err))
	}
	if len(text) > receipt.FileMax {
		return nil, Invalid(fmt.Errorf("standard input: has more than %d MiB", receipt.FileMax>>20))
	}
	return decodeReceipt("standard input", text)
}

func decodeReceipt(path string, text []byte) ([]byte, error) {
	text, err := textfile.Decode(text)
	if err != nil {
		return nil, Invalid(fmt.Errorf("%s: %w: %w", path, receipt.ErrFormat, err))
	}
	return receipt.Tidy(text), nil
}
