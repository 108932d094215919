package evm

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/decred/dcrd/dcrec/secp256k1/v4"
	"github.com/decred/dcrd/dcrec/secp256k1/v4/ecdsa"
	"golang.org/x/crypto/sha3"

	"github.com/joulecloud/joule/settlement/payee"
)

type address [20]byte

func (a address) String() string { return data(a[:]).String() }

func parseAddress(text string) (address, error) {
	if _, err := payee.Check(text); err != nil {
		return address{}, fmt.Errorf("%w (got %.80q)", err, text)
	}
	digits, ok := strings.CutPrefix(strings.ToLower(text), "0x")
	b, err := hex.DecodeString(digits)
	if !ok || err != nil || len(b) != len(address{}) {
		return address{}, fmt.Errorf("want 0x and 40 digits, got %.80q", text)
	}
	return address(b), nil
}

func keccak(b []byte) data {
	h := sha3.NewLegacyKeccak256()
	h.Write(b)
	return h.Sum(nil)
}

// wallet signs transactions for one chain.
type wallet struct {
	key     *secp256k1.PrivateKey
	address address
	chainID uint64
}

func newWallet(hexKey string, chainID uint64) (wallet, error) {
	var scalar secp256k1.ModNScalar
	b, err := hex.DecodeString(strings.TrimPrefix(hexKey, "0x"))
	if err != nil || len(b) != secp256k1.PrivKeyBytesLen || scalar.SetByteSlice(b) || scalar.IsZero() {
		return wallet{}, errors.New("want a private key of 64 hexadecimal digits")
	}
	key := secp256k1.NewPrivateKey(&scalar)
	return wallet{key, address(keccak(key.PubKey().SerializeUncompressed()[1:])[12:]), chainID}, nil
}

// sign returns a call of a contract, in the form of EIP-1559.
func (w wallet) sign(t *transaction, contract address) data {
	const txType, firstRecoveryCode = 2, 27
	noValue, noAccessList := rlpUint(0), rlpList(nil)
	fields := slices.Concat(rlpUint(w.chainID), rlpUint(t.Nonce), rlpUint(t.Fees.Tip), rlpUint(t.Fees.Cap), rlpUint(t.Gas), rlpBytes(contract[:]), noValue, rlpBytes(t.Input), noAccessList)
	signature := ecdsa.SignCompact(w.key, keccak(append([]byte{txType}, rlpList(fields)...)), false)
	parity, r, s := signature[0]-firstRecoveryCode, signature[1:33], signature[33:]
	return append([]byte{txType}, rlpList(slices.Concat(fields, rlpUint(uint64(parity)), rlpBytes(trimZeros(r)), rlpBytes(trimZeros(s))))...)
}

func trimZeros(b []byte) []byte { return bytes.TrimLeft(b, "\x00") }

func bigEndian(n uint64) []byte { return trimZeros(binary.BigEndian.AppendUint64(nil, n)) }

func rlpUint(n uint64) []byte { return rlpBytes(bigEndian(n)) }

func rlpBytes(b []byte) []byte {
	if len(b) == 1 && b[0] < 0x80 {
		return b
	}
	return rlpWithLength(0x80, b)
}

func rlpList(items []byte) []byte { return rlpWithLength(0xc0, items) }

func rlpWithLength(base byte, content []byte) []byte {
	const shortMax = 55
	if len(content) <= shortMax {
		return append([]byte{base + byte(len(content))}, content...)
	}
	length := bigEndian(uint64(len(content)))
	return slices.Concat([]byte{base + shortMax + byte(len(length))}, length, content)
}
