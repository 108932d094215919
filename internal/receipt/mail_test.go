package receipt

import (
	"bytes"
	"mime/quotedprintable"
	"slices"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

// wrap breaks lines at spaces. With cut, it also breaks words that fit on no line.
func wrap(text string, width int, cut bool, breakWith string) string {
	var out strings.Builder
	for line := range strings.Lines(text) {
		rest := []rune(strings.TrimSuffix(line, "\n"))
		for len(rest) > width {
			at := width
			for at > 0 && rest[at] != ' ' {
				at--
			}
			if at == 0 && cut {
				out.WriteString(string(rest[:width]) + "\n")
				rest = rest[width:]
				continue
			}
			if at == 0 {
				at = slices.Index(rest, ' ')
			}
			if at < 0 {
				break
			}
			out.WriteString(string(rest[:at]) + breakWith)
			rest = rest[at+1:]
		}
		out.WriteString(string(rest) + "\n")
	}
	return out.String()
}

func TestMendUndoesMail(t *testing.T) {
	for _, name := range []string{"lease.receipt", "day.receipt"} {
		text := string(vector(name))
		var encoded bytes.Buffer
		w := quotedprintable.NewWriter(&encoded)
		testkit.Must(w.Write([]byte(text)))
		testkit.Must(0, w.Close())
		for how, mailed := range map[string]string{
			"wrapped":          wrap(text, 72, false, "\n"),
			"wrapped narrowly": wrap(text, 60, false, "\n"),
			"with words cut":   wrap(text, 76, true, "\n"),
			"flowed":           wrap(text, 72, false, " \n"),
			"padded":           strings.ReplaceAll(text, "\n", "  \n"),
			"indented":         strings.ReplaceAll(text, "\n", "\n    "),
			"quoted":           "> " + strings.ReplaceAll(wrap(text, 72, false, "\n"), "\n", "\n> "),
			"quoted-printable": strings.ReplaceAll(encoded.String(), "\r\n", "\n"),
		} {
			if !slices.ContainsFunc(Mend(Tidy([]byte(mailed))), func(guess []byte) bool { return string(guess) == text }) {
				t.Errorf("%s, %s: no guess is the receipt", name, how)
			}
		}
	}
	if guesses := Mend(vector("changed-amount.receipt")); guesses != nil {
		t.Errorf("a forgery that no mail has touched gives %q", guesses)
	}
}

func TestSplit(t *testing.T) {
	lease, day := vector("lease.receipt"), vector("day.receipt")
	for _, between := range []string{"", "\n", "\n\n\n", "\n\ufeff"} {
		got := Split(slices.Concat(bytes.TrimSpace(lease), []byte(between), day))
		if len(got) != 2 || !bytes.Equal(got[0], lease) || !bytes.Equal(got[1], day) {
			t.Errorf("joined by %q: got %q", between, got)
		}
	}
}
