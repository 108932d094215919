package bank

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/language"
	"golang.org/x/text/unicode/norm"

	"github.com/joulecloud/joule/settlement/payee"
)

const (
	townMax         = 35 // characters
	addressLinesMax = 2
)

var (
	// A BIC has one case, which tells it from a name such as "Swift Holdings".
	bicInText   = regexp.MustCompile(`\b((?i:BIC/SWIFT|SWIFT/BIC|BIC|SWIFT)(?i: code)?(?:: *| +))?(` + bicForm + `|` + strings.ToLower(bicForm) + `)\b`)
	partsEnd    = regexp.MustCompile(`[,;\n]`)
	twoLetters  = regexp.MustCompile(`^[A-Za-z]{2}$`)
	notAccepted = regexp.MustCompile(`[^A-Za-z0-9/?:().,'+ -]`) // beyond the Latin set that all banks take

	respell = strings.NewReplacer("&", "+", "ß", "ss", "Æ", "AE", "æ", "ae", "Œ", "OE", "œ", "oe", "Ø", "O", "ø", "o", "Ł", "L", "ł", "l",
		"Đ", "D", "đ", "d", "Ð", "D", "ð", "d", "Þ", "Th", "þ", "th", "ı", "i", "’", "'", `"`, "'", "–", "-", "_", " ", "!", ".")
)

// inLatin spells a text in the characters that all banks take. It reports whether that was possible.
func inLatin(text string) (string, bool) {
	withoutAccents := strings.Map(func(r rune) rune {
		if unicode.Is(unicode.Mn, r) {
			return -1
		}
		return r
	}, norm.NFKD.String(text))
	latin := respell.Replace(withoutAccents)
	return latin, !notAccepted.MatchString(latin)
}

// isCountry reports whether ISO 3166 has a code in use. Banks also take XK for Kosovo.
func isCountry(code string) bool {
	region, err := language.ParseRegion(code)
	withdrawnOrReserved := strings.Contains("AC AN CP CQ CS DG EA EZ FQ IC NT PC SU TA UN YU", code)
	return code == "XK" || err == nil && region.IsCountry() && !region.IsPrivateUse() && region.Canonicalize().String() == code && !withdrawnOrReserved
}

// readDestination reads "IBAN, BIC CODE, NAME, TOWN, COUNTRY" into a transfer. The BIC may stand anywhere.
func readDestination(to string) (painTransfer, error) {
	iban, rest := payee.CutIBAN(to)
	t := painTransfer{IBAN: iban}
	if iban == "" {
		return t, errors.New("no IBAN")
	}
	bic, rest, err := cutBIC(rest, iban[:2])
	if err != nil {
		return t, err
	}
	if bic != "" {
		t.BIC = &bic
	}
	var parts []string
	for _, part := range partsEnd.Split(rest, -1) {
		latin, ok := inLatin(strings.Join(strings.Fields(part), " "))
		if !ok {
			return t, fmt.Errorf("banks don't take the character %q", notAccepted.FindString(latin))
		}
		if latin != "" {
			parts = append(parts, latin)
		}
	}
	parts, t.Address, err = cutAddress(parts)
	t.Name = strings.Join(parts, ", ")
	return t, err
}

// cutBIC takes the BIC out of a text. Without the word BIC or SWIFT before it, it must be of the IBAN's country.
func cutBIC(text, ibanCountry string) (bic, rest string, _ error) {
	rest = text
	for _, m := range bicInText.FindAllStringSubmatch(text, -1) {
		labelled, word := m[1] != "", m[2]
		code := strings.ToUpper(word)
		country := code[4:6]
		hasDigit := strings.ContainsAny(code[6:], "0123456789")
		standsAlone := slices.ContainsFunc(partsEnd.Split(text, -1), func(part string) bool { return strings.TrimSpace(part) == word })
		switch {
		case labelled && !isCountry(country):
			return "", "", fmt.Errorf("the BIC %s has no country", code)
		case labelled, country == ibanCountry && (hasDigit || standsAlone && word == code):
		case isCountry(country) && (hasDigit || strings.HasSuffix(code, "XXX")):
			return "", "", fmt.Errorf("write BIC before %s, if it is one", word)
		default:
			continue
		}
		if bic != "" && bic != code {
			return "", "", fmt.Errorf("two BICs, %s and %s", bic, code)
		}
		bic, rest = code, strings.Replace(rest, m[0], ",", 1)
	}
	return bic, rest, nil
}

// cutAddress takes the address from the end of a destination's parts, and returns those of the name.
// Parts with a digit between name and town are a street or a post code.
func cutAddress(parts []string) (name []string, _ *painAddress, _ error) {
	n := len(parts)
	if n < 3 || !twoLetters.MatchString(parts[n-1]) {
		return parts, nil, nil
	}
	a := &painAddress{Town: parts[n-2], Country: strings.ToUpper(parts[n-1])}
	name = parts[:n-2]
	if a.Country == "UK" {
		a.Country = "GB"
	}
	if len(name) > 1 && twoLetters.MatchString(a.Town) && a.Town == strings.ToUpper(a.Town) { // as in "Austin, TX, US"
		a.Region, a.Town = a.Town, name[len(name)-1]
		name = name[:len(name)-1]
	}
	if i := slices.IndexFunc(name[1:], func(part string) bool { return strings.ContainsAny(part, "0123456789") }); i >= 0 {
		name, a.Lines = name[:i+1], name[i+1:]
	}
	switch {
	case !isCountry(a.Country):
		return nil, nil, fmt.Errorf("%s is no country's code", a.Country)
	case len(a.Town) > townMax:
		return nil, nil, fmt.Errorf("a town has at most %d characters", townMax)
	case len(a.Lines) > addressLinesMax || slices.ContainsFunc(a.Lines, func(line string) bool { return len(line) > nameMax }):
		return nil, nil, fmt.Errorf("at most %d parts of %d characters may stand between name and town", addressLinesMax, nameMax)
	}
	return name, a, nil
}
