package join

import (
	"reflect"
	"strings"
	"testing"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclwrite"

	"github.com/joulecloud/joule/driver/join/invitation"
)

// The steps change a machine, so their tests are in tools/freshmachine.

func TestInvitationAsPeoplePasteIt(t *testing.T) {
	want := &invitation.Invitation{Servers: []string{"https://s1:7433"}, Secret: "s", Offer: map[string]string{"cpu": "0.04"}}
	text := want.String()
	for _, pasted := range []string{text, " " + text + "\r\n", text[:20] + "\r\n  " + text[20:], "joule join " + text} {
		if got, err := invitation.Parse(pasted); !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %v, %v", pasted, got, err)
		}
	}
	for n := range len(text) {
		if _, err := invitation.Parse(text[:n]); err == nil {
			t.Errorf("its first %d characters passed", n)
		}
	}
}

func TestNameOf(t *testing.T) {
	for hostname, want := range map[string]string{"pc-7.lan": "pc-7", "Büro PC": "B-ro-PC", "_": "host", "": "host", strings.Repeat("x", 64): strings.Repeat("x", 40)} {
		if got := nameOf(hostname); got != want {
			t.Errorf("%q: got %q, want %q", hostname, got, want)
		}
	}
}

func TestOwnersBlockKeepsItsKeys(t *testing.T) {
	for _, text := range []string{"", "images {}\n", "images { cache_limit = \"1GiB\" }\n", "images {\n  cache_limit = \"1GiB\" # small disk\n}\n", "images { # mine\n}\n"} {
		file, _ := hclwrite.ParseConfig([]byte(text), "", hcl.InitialPos)
		block(file.Body(), "images").SetAttributeValue("local_dirs", stringList([]string{"/x"}))
		edited, faults := hclwrite.ParseConfig(file.Bytes(), "", hcl.InitialPos)
		if faults.HasErrors() || len(edited.Body().Blocks()) != 1 || len(edited.Body().Blocks()[0].Body().Attributes()) != 1+strings.Count(text, "=") {
			t.Errorf("%q became %q: %v", text, file.Bytes(), faults)
		}
	}
}
