package payee

import (
	"strings"
	"testing"
)

func TestCheck(t *testing.T) {
	for to, want := range map[string]string{
		"DE89 3704 0044 0532 0130 00":                        "IBAN",
		"iban: gb82-west-1234-5698-7654-32":                  "IBAN",
		"DE89370400440532013000 Bob, COBADEFF":               "IBAN",
		"NO9386011117947":                                    "IBAN",
		"FR14 2004 1010 0505 0001 3M02 606":                  "IBAN",
		"DE89 3704 0044 0532 0130 0O":                        "don't match",
		"DE89 3704 0044 0523 0130 00":                        "don't match",
		"DE89 3704 0044 0532 0130 0":                         "22 characters, not 21",
		"DE893704004405320130000":                            "22 characters, not 23",
		"0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAed":         "EIP-55",
		"0xfB6916095ca1df60bB79Ce92cE3Ea74c37c5d359 on Base": "EIP-55",
		"0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAec":         "doesn't match",
		"0x5aaeb6053f3e94c9b9a09f33669435e7ef1beae":          "40 digits, not 39",
		"0x5aaeb6O53f3e94c9b9a09f33669435e7ef1beaed":         "only the digits",
		"0x5aaeb6053f3e94c9b9a09f33669435e7ef1beaed":         "",
		"0x" + strings.Repeat("aB", 32):                      "",
		"0xfeed":                                             "", "account 4711": "", "DE89": "", "IBAN": "", "": "", "be1234567@example.com": "", "at 12 Main Street, Leeds": "",
	} {
		got, err := Check(to)
		if passes := want == "" || want == "IBAN" || want == "EIP-55"; passes != (err == nil) || passes && got != want || !passes && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %q, %v; want %q", to, got, err, want)
		}
	}
}
