package frame

import (
	"context"
	"errors"
	"fmt"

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
	text, err = textfile.Decode(text)
	if err != nil {
		return nil, Invalid(fmt.Errorf("%s: %w: %w", path, receipt.ErrFormat, err))
	}
	return receipt.Tidy(text), nil
}
