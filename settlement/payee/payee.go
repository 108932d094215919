// Package payee finds typing errors in the addresses that payouts go to.
package payee

import (
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"golang.org/x/crypto/sha3"
)

// Check refuses a text that begins with a mistyped IBAN or 0x address. It returns "IBAN" or
// "EIP-55" if it has verified check digits. Any other text passes, since operators pay by hand
// and in ways of their own.
func Check(to string) (checkedAs string, _ error) {
	words := word.FindAllString(to, -1)
	if len(words) > 0 && strings.EqualFold(words[0], "IBAN") {
		words = words[1:]
	}
	switch {
	case len(words) == 0 || strings.Contains(to, "@"):
		return "", nil
	case strings.HasPrefix(strings.ToLower(words[0]), "0x"):
		return checkHex(words[0][2:])
	}
	return checkIBAN(words)
}

var word = regexp.MustCompile(`[\pL\pN]+`)

// near reports whether a length is off by no more than a typing error.
func near(length, want int) bool { return want-4 <= length && length <= want+4 }

func checkHex(digits string) (string, error) {
	const length = 40
	lower := strings.ToLower(digits)
	switch {
	case !near(len(digits), length):
		return "", nil
	case strings.Trim(lower, "0123456789abcdef") != "":
		return "", errors.New("a 0x address has only the digits 0 to 9 and a to f")
	case len(digits) != length:
		return "", fmt.Errorf("a 0x address has %d digits, not %d", length, len(digits))
	case digits == lower || digits == strings.ToUpper(digits):
		return "", nil // only mixed case carries a checksum
	}
	keccak := sha3.NewLegacyKeccak256()
	keccak.Write([]byte(lower))
	sum := hex.EncodeToString(keccak.Sum(nil))
	for i := range length {
		if capital := digits[i] != lower[i]; lower[i] >= 'a' && capital != (sum[i] >= '8') {
			return "", errors.New("this 0x address is mistyped: its checksum (EIP-55) doesn't match")
		}
	}
	return "EIP-55", nil
}
