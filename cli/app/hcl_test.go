package app

import (
	"math/rand/v2"
	"testing"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	"github.com/joulecloud/joule/settlement/nomad"
)

// An argument passes HCL twice: in the job file, and as a template on the host.
func TestTextStaysTextInTheJob(t *testing.T) {
	evaluate := func(e hclsyntax.Expression, faults hcl.Diagnostics) string {
		v, more := e.Value(nil)
		if faults.Extend(more).HasErrors() {
			t.Fatal(faults, more)
		}
		return v.AsString()
	}
	pieces, random := []string{"$", "%", "{", "}", `"`, `\`, "\n", "a", "€", "${", "~", `${"$"}`}, rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		text := ""
		for range 1 + random.IntN(7) {
			text += pieces[random.IntN(len(pieces))]
		}
		stored := evaluate(hclsyntax.ParseExpression([]byte(quoteArg(text)), text, hcl.InitialPos))
		if got := evaluate(hclsyntax.ParseTemplate([]byte(stored), text, hcl.InitialPos)); got != text || nomad.ArgText(stored) != text || nomad.EnvText(nomad.LiteralEnv(text)) != text {
			t.Fatalf("%q is stored as %q, and the task gets %q", text, stored, got)
		}
	}
}

func TestNameOf(t *testing.T) {
	for source, want := range map[string]string{"nginx": "nginx", "registry.example:5000/acme/my_shop:7": "my-shop", "/srv/My Shop/": "my-shop", ".": "app", "no image": ""} {
		if got, err := NameOf(source); got != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %q, %v, want %q", source, got, err, want)
		}
	}
}
