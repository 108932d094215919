package dotenv

import (
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	got, err := Parse("# title\n\nexport A = 1 # one\nB='x # $y'\nC=\"l1\nl2\\n\\\"\" # c\nD=\nE=a#b=$c\n  F: 2\nG= # none\nA=last")
	want := map[string]string{"A": "last", "B": "x # $y", "C": "l1\nl2\n\"", "D": "", "E": "a#b=$c", "F": "2", "G": ""}
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("got %q, %v", got, err)
	}
	for _, text := range []string{"A=1\nsecret", "A=1\nB=\"secret", "A=1\nB='secret' x"} {
		if _, err := Parse(text); err == nil || !strings.HasPrefix(err.Error(), "line 2") || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: got %v", text, err)
		}
	}
}

func TestParseSurvivesAnyText(t *testing.T) {
	parts := []string{"A", "=", "A=", "\n", `"`, "'", `\`, "#", " ", "export ", ":", "ü"}
	random := rand.New(rand.NewPCG(1, 2))
	for range 20_000 {
		text := ""
		for range random.IntN(10) {
			text += parts[random.IntN(len(parts))]
		}
		if values, err := Parse(text); (values == nil) == (err == nil) {
			t.Fatalf("%q: got %q, %v", text, values, err)
		}
	}
}
