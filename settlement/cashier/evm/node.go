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
	"slices"
	"strconv"
	"strings"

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
	BlockNumber                quantity
	Status                     *quantity // 0: reverted; nil: the node doesn't say
	Logs                       []event
}

type event struct {
	Address, Data   data
	Topics          []data
	TransactionHash string
	Removed         bool
}

// refusal is an error that the node answered with.
type refusal struct {
	Code    int
	Message string
}

func (r *refusal) Error() string { return r.Message }

// UnmarshalJSON also takes a bare text, as some providers send.
func (r *refusal) UnmarshalJSON(text []byte) error {
	type fields refusal
	if json.Unmarshal(text, (*fields)(r)) != nil {
		r.Message = fmt.Sprintf("%.300s", text)
	}
	return nil
}

// says reports whether err is a refusal with one of some phrases. Nodes have no common codes.
func says(err error, phrases ...string) bool {
	r, ok := errors.AsType[*refusal](err)
	return ok && slices.ContainsFunc(phrases, func(phrase string) bool { return strings.Contains(strings.ToLower(r.Message), phrase) })
}

func (r *refusal) isRateLimit() bool {
	return r.Code == http.StatusTooManyRequests || says(r, "rate limit", "rate exceeded", "too many requests", "request limit", "request count", "per second")
}

// errNull is the answer about what a node doesn't have.
var errNull = errors.New("the node doesn't have it")

// ask calls a method. Each of them may be repeated.
func ask[T any](ctx context.Context, n node, method string, params ...any) (zero T, _ error) {
	var result *T
	request := map[string]any{"jsonrpc": "2.0", "id": 1, "method": method, "params": append([]any{}, params...)}
	err := cashier.BackOff(ctx, func() error { return n.post(ctx, request, &result) })
	if withURL, ok := errors.AsType[*url.Error](err); ok {
		err = withURL.Err
	}
	if err == nil && result == nil {
		err = errNull
	}
	if err != nil {
		return zero, fmt.Errorf("%s: %w", method, err)
	}
	return *result, nil
}

func (n node) post(ctx context.Context, request, result any) error {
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
	text, err := io.ReadAll(io.LimitReader(resp.Body, answerBytesMax))
	if err != nil {
		return err
	}
	return readAnswer(resp, text, result)
}

// readAnswer decodes a result. Providers send a node's refusal with the status 200 or with 4xx.
func readAnswer(resp *http.Response, text []byte, result any) error {
	var answer struct {
		Result json.RawMessage
		Error  *refusal
	}
	err := json.Unmarshal(text, &answer)
	badStatus := fmt.Errorf("%s: %.300q", resp.Status, text[:min(len(text), 300)])
	switch {
	case resp.StatusCode == http.StatusTooManyRequests:
		return cashier.NewRateLimit(badStatus, resp.Header)
	case answer.Error != nil && answer.Error.isRateLimit():
		return cashier.NewRateLimit(answer.Error, resp.Header)
	case answer.Error != nil && slices.Contains([]int{http.StatusOK, http.StatusBadRequest, http.StatusRequestEntityTooLarge}, resp.StatusCode):
		return answer.Error
	case resp.StatusCode != http.StatusOK:
		return badStatus
	case err != nil || answer.Result == nil:
		return err
	}
	return json.Unmarshal(answer.Result, result)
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
