package evm

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"

	"github.com/joulecloud/joule/settlement/cashier"
)

const answerBytesMax = 64 << 20

// node is the address of a JSON-RPC server. It often holds a key, so errors leave it out.
type node string

// quantity and data are JSON-RPC's numbers and bytes.
type (
	quantity uint64
	data     []byte
)

func (q quantity) MarshalText() ([]byte, error) { return fmt.Appendf(nil, "%#x", uint64(q)), nil }

func (q *quantity) UnmarshalText(text []byte) error {
	n, err := strconv.ParseUint(string(text), 0, 64)
	*q = quantity(n)
	return err
}

func (d data) String() string { return "0x" + hex.EncodeToString(d) }

func (d data) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

func (d *data) UnmarshalText(text []byte) (err error) {
	*d, err = hex.AppendDecode(nil, bytes.TrimPrefix(text, []byte("0x")))
	return err
}

type block struct {
	Number        quantity
	Hash          string
	BaseFeePerGas quantity
}

type receipt struct {
	TransactionHash, BlockHash string
	BlockNumber, Status        quantity
	Logs                       []event
}

type event struct {
	Address, Data   data
	Topics          []data
	TransactionHash string
	Removed         bool
}

// refusal is an error that the node answered with.
type refusal struct{ Message string }

func (r *refusal) Error() string { return r.Message }

// errNull is the answer about what a node doesn't have.
var errNull = errors.New("the node doesn't have it")

func ask[T any](ctx context.Context, n node, method string, params ...any) (zero T, _ error) {
	var answer struct {
		Result *T
		Error  *refusal
	}
	err := n.post(ctx, map[string]any{"jsonrpc": "2.0", "id": 1, "method": method, "params": append([]any{}, params...)}, &answer)
	switch withURL, ok := errors.AsType[*url.Error](err); {
	case ok:
		err = withURL.Err
	case err != nil:
	case answer.Error != nil:
		err = answer.Error
	case answer.Result == nil:
		err = errNull
	default:
		return *answer.Result, nil
	}
	return zero, fmt.Errorf("%s: %w", method, err)
}

func (n node) post(ctx context.Context, request, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, cashier.CallTimeout)
	defer cancel()
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, string(n), bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 300))
		return fmt.Errorf("%s: %q", resp.Status, text)
	}
	return json.NewDecoder(io.LimitReader(resp.Body, answerBytesMax)).Decode(answer)
}

// block returns a block by its number or by a tag such as "latest".
func (n node) block(ctx context.Context, at any) (block, error) {
	return ask[block](ctx, n, "eth_getBlockByNumber", at, false)
}

// nonce returns how many transactions an address has sent, up to a block.
func (n node) nonce(ctx context.Context, of address, at any) (uint64, error) {
	count, err := ask[quantity](ctx, n, "eth_getTransactionCount", data(of[:]), at)
	return uint64(count), err
}
