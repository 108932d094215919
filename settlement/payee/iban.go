package payee

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// ibanCountries are the countries by the length of their IBANs.
var ibanCountries = [...]string{
	15: "NO", 16: "BE", 18: "DK FI FO GL NL SD", 19: "MK SI", 20: "AT BA EE KZ LT LU MN XK", 21: "CH HR LI LV",
	22: "BG BH CR DE GB GE IE ME RS VA", 23: "AE GI IL IQ OM SO TL", 24: "AD CZ ES MD PK RO SA SE SK TN VG", 25: "LY PT ST", 26: "IS TR",
	27: "FR GR IT MC MR SM", 28: "AL AZ BY CY DO GT HU LB NI PL SV", 29: "BR EG PS QA UA", 30: "JO KW MU", 31: "MT SC", 32: "LC", 33: "RU",
}

// ibanLike matches a country, check digits, and a run of digits that other addresses rarely have.
var ibanLike = regexp.MustCompile(`^[A-Z]{2}[0-9O]{2}.*[0-9]{5}`)

// checkIBAN tries each end of a word as the IBAN's end, since a name or a BIC may follow it.
func checkIBAN(words []string) (_ string, fault error) {
	iban := ""
	for _, w := range words {
		iban += strings.ToUpper(w)
		if !ibanLike.MatchString(iban) {
			continue
		}
		want := slices.IndexFunc(ibanCountries[:], func(list string) bool { return strings.Contains(list, iban[:2]) })
		switch {
		case len(iban) == want && mod97(iban[4:]+iban[:4]) == 1:
			return "IBAN", nil
		case len(iban) == want:
			return "", errors.New("this IBAN is mistyped: its check digits don't match")
		case near(len(iban), want):
			fault = fmt.Errorf("an IBAN of %s has %d characters, not %d", iban[:2], want, len(iban))
		}
	}
	return "", fault
}

// CutIBAN returns the valid IBAN that a text begins with, without blanks, and what follows it; else "" and "".
func CutIBAN(to string) (iban, rest string) {
	for i, at := range word.FindAllStringIndex(to, -1) {
		iban += strings.ToUpper(to[at[0]:at[1]])
		if i == 0 && iban == "IBAN" {
			iban = ""
		}
		if checkedAs, _ := checkIBAN([]string{iban}); checkedAs != "" && !strings.Contains(to, "@") {
			return iban, to[at[1]:]
		}
	}
	return "", ""
}

// mod97 is the remainder of ISO 7064, in which A to Z stand for 10 to 35.
func mod97(text string) (rest rune) {
	for _, r := range text {
		switch {
		case r > 'Z':
			return 0
		case r >= 'A':
			rest = (rest*100 + r - 'A' + 10) % 97
		default:
			rest = (rest*10 + r - '0') % 97
		}
	}
	return rest
}
