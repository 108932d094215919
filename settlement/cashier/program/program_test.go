package program

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/joulecloud/joule/settlement/cashier"
)

func script(text string) *Provider {
	return New(&Config{Command: "sh", Args: []string{"-c", text}}, new(cashier.Settings))
}

func TestAnswersToList(t *testing.T) {
	const deposit = `"kind":"deposit","ref":"1","account":"customer/acme","currency":"USD"`
	for answer, want := range map[string]string{
		`{"cursor":"2","payments":[{` + deposit + `,"amount":"1.5"}]}`:                "next 2, last false, pay:1 1.50 USD customer/acme",
		`{"cursor":"1","payments":[{` + deposit + `,"amount":"-1"}]}`:                 "next 1, last true, pay:1 -  amount",
		`{"payments":[{"kind":"reversal","ref":"2","amount":"1","currency":"USD"}]}`:  "must name a deposit",
		`{"payments":[{"kind":"deposit","ref":"1","amount":"1","currency":"JOULE"}]}`: "currency: want USD",
		`{"cursor":"2","payments":[]}`:                                                "next 1, last true",
		`{"payments":[{"kind":"gift","ref":"1"}]}`:                                    `got "1" and "gift"`,
		strings.Repeat("[", 20_000):                                                   "exceeded max depth",
	} {
		page, err := script("echo '"+answer+"'").listPage(t.Context(), "1")
		got := fmt.Sprintf("%v next %s, last %v", err, page.Cursor, page.Last)
		for _, p := range page.Rows {
			got += fmt.Sprintf(", %s %s %s %s", p.Ref, p.Value(), p.Account, p.Held)
		}
		if !strings.Contains(got, want) {
			t.Errorf("%.100s: got %s, want %s", answer, got, want)
		}
	}
}

func TestOneExitCodeMeansARateLimit(t *testing.T) {
	for code, want := range map[int]bool{1: false, exitRateLimited: true} {
		_, err := script(fmt.Sprint("exit ", code)).listPage(t.Context(), "")
		if _, limited := errors.AsType[*cashier.RateLimit](err); err == nil || limited != want {
			t.Errorf("exit %d: got %#v", code, err)
		}
	}
}
