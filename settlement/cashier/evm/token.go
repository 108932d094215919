package evm

import (
	"bytes"
	"context"
	"fmt"
	"math/big"
	"slices"

	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/money"
)

const (
	wordBytes   = 32
	decimalsMax = 36
)

var transferTopic = keccak([]byte("Transfer(address,address,uint256)"))

// word pads a value as the contract ABI does.
func word(b []byte) data { return append(make([]byte, wordBytes-len(b)), b...) }

func intWord(n int) data { return word(bigEndian(uint64(n))) }

func encodeCall(function string, args ...data) data {
	return append(keccak([]byte(function))[:4], slices.Concat(args...)...)
}

// callOf returns the argument of eth_call and eth_estimateGas.
func (p *Provider) callOf(input data) map[string]data {
	return map[string]data{"from": p.wallet.address[:], "to": p.token[:], "data": input}
}

// read calls a function of the token that returns a number.
func (p *Provider) read(ctx context.Context, function string, args ...data) (*big.Int, error) {
	out, err := ask[data](ctx, p.node, "eth_call", p.callOf(encodeCall(function, args...)), "latest")
	if err == nil && len(out) != wordBytes {
		err = fmt.Errorf("chain.token: %s is no ERC-20 token on this chain: it doesn't answer %s", p.token, function)
	}
	return new(big.Int).SetBytes(out), err
}

// readUnits returns how many of the token's units make one nJ.
func (p *Provider) readUnits(ctx context.Context) (*big.Int, error) {
	decimals, err := p.read(ctx, "decimals()")
	if err != nil {
		return nil, err
	}
	if n := decimals.Int64(); !decimals.IsInt64() || n < money.Decimals || n > decimalsMax {
		return nil, fmt.Errorf("chain.token: want %d to %d decimals, got %s", money.Decimals, decimalsMax, decimals)
	}
	return new(big.Int).Exp(big.NewInt(10), big.NewInt(decimals.Int64()-money.Decimals), nil), nil
}

func (p *Provider) units(nj int64) *big.Int { return new(big.Int).Mul(big.NewInt(nj), p.unitsPerNJ) }

// encodePayouts returns a call of transfer, or of multicall with several of them.
func (p *Provider) encodePayouts(payouts []*cashier.Item) (data, error) {
	var offsets, calls data
	for _, it := range payouts {
		to, err := parseAddress(it.To)
		if err != nil {
			return nil, err
		}
		call := encodeCall("transfer(address,uint256)", word(to[:]), word(p.units(it.Amount).Bytes()))
		if len(payouts) == 1 {
			return call, nil
		}
		offsets = append(offsets, intWord(len(payouts)*wordBytes+len(calls))...)
		calls = append(calls, slices.Concat(intWord(len(call)), call, make(data, wordBytes-len(call)%wordBytes))...)
	}
	return encodeCall("multicall(bytes[])", intWord(wordBytes), intWord(len(payouts)), offsets, calls), nil
}

// transfer is a movement of the token between the wallet and another address.
type transfer struct {
	hash, ref string
	other     address
	units     *big.Int
}

// direction is the position of the wallet among a Transfer's topics.
type direction int

const (
	outgoing direction = 1
	incoming direction = 2
)

// transfers returns the wallet's transfers among events. Each is numbered within its transaction, since its
// index within a block would change with a reorganisation. Outgoing ones get even numbers, incoming ones odd.
func (p *Provider) transfers(events []event, dir direction) (list []transfer) {
	count, wallet := map[string]int{}, word(p.wallet.address[:])
	for _, e := range events {
		if e.Removed || !bytes.Equal(e.Address, p.token[:]) || len(e.Topics) != 3 || !bytes.Equal(e.Topics[0], transferTopic) || !bytes.Equal(e.Topics[dir], wallet) {
			continue
		}
		if other := e.Topics[outgoing+incoming-dir]; len(other) == wordBytes && !bytes.Equal(other, wallet) {
			ref := fmt.Sprintf("%s:%d", e.TransactionHash, 2*count[e.TransactionHash]+int(dir-outgoing))
			list = append(list, transfer{e.TransactionHash, ref, address(other[wordBytes-len(address{}):]), new(big.Int).SetBytes(e.Data)})
			count[e.TransactionHash]++
		}
	}
	return list
}
