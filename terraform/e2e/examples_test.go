package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclwrite"
)

// withoutClouds returns an example whose clouds' resources are terraform_data with
// the same arguments as their input. The providers are hundreds of megabytes in a
// registry; this way all but the names of their arguments is checked.
func withoutClouds(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(root(t, "terraform", "examples", name, "main.tf"))
	if err != nil {
		t.Fatal(err)
	}
	f, diags := hclwrite.ParseConfig(text, name, hcl.InitialPos)
	if diags.HasErrors() {
		t.Fatal(diags)
	}
	var renames []string
	for _, b := range f.Body().Blocks() {
		switch b.Type() {
		case "terraform":
			if p := b.Body().FirstMatchingBlock("required_providers", nil); p != nil {
				b.Body().RemoveBlock(p)
			}
		case "provider":
			f.Body().RemoveBlock(b)
		case "resource":
			kind, label := b.Labels()[0], b.Labels()[1]
			if kind == "terraform_data" {
				continue
			}
			renames = append(renames, kind+"."+label, "terraform_data."+kind+"_"+label)
			b.SetLabels([]string{"terraform_data", kind + "_" + label})
			input := object(b.Body(), "for_each")
			for attr := range b.Body().Attributes() {
				if attr != "for_each" {
					b.Body().RemoveAttribute(attr)
				}
			}
			for _, inner := range b.Body().Blocks() {
				if inner.Type() != "lifecycle" {
					b.Body().RemoveBlock(inner)
				}
			}
			b.Body().SetAttributeRaw("input", hclwrite.TokensForIdentifier(input))
		}
	}
	return strings.NewReplacer(append(renames, "../../modules", "MODULES")...).Replace(string(f.Bytes()))
}

// object is a body as an expression; blocks are objects in it.
func object(b *hclwrite.Body, skip string) string {
	var s strings.Builder
	s.WriteString("{\n")
	for name, attr := range b.Attributes() {
		if name != skip {
			s.WriteString(name + " = " + strings.TrimSpace(string(attr.Expr().BuildTokens(nil).Bytes())) + "\n")
		}
	}
	for _, inner := range b.Blocks() {
		if inner.Type() != "lifecycle" {
			s.WriteString(inner.Type() + " = " + object(inner.Body(), skip) + "\n")
		}
	}
	s.WriteString("}")
	return s.String()
}

func TestExamples(t *testing.T) {
	t.Parallel()
	const joulePackage = `package = { url = "https://files.example/joule.deb", sha256 = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad" }` + "\n"
	const nomad = "nomad = \"https://nomad.example:4646\"\n"
	for name, c := range map[string]struct {
		variables string
		machines  int
		kind      string // of the machines
		userData  string // what holds it
	}{
		"aws":    {nomad + joulePackage + "subnet_id = \"subnet-1\"\nami = \"ami-1\"\navailability_zone = \"eu-west-1a\"\nkey_name = \"ops\"\n", 3, "aws_instance", "user_data"},
		"azure":  {nomad + joulePackage + "resource_group = \"joule\"\nlocation = \"westeurope\"\nsubnet_id = \"subnet-1\"\nssh_public_key = \"ssh-ed25519 AAAA\"\n", 3, "azurerm_linux_virtual_machine", "custom_data"},
		"google": {joulePackage + "hosts = [\"dc-1\", \"dc-2\"]\nsubnetwork = \"default\"\nimage = \"debian-nomad\"\nsupplier = \"west-dc\"\nservers = [\"https://s1.example:7433\"]\n", 2, "google_compute_instance", "metadata"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorkspace(t, map[string]string{
				"main.tf":          withoutClouds(t, name),
				"terraform.tfvars": c.variables + "ssh = \"sh -c 'sh -n && echo $0 >>logins'\"\n", // it only reads the scripts
				"machines.tf":      "output \"machines\" { value = [for m in terraform_data." + c.kind + "_" + map[bool]string{true: "host", false: "server"}[name == "google"] + " : m.output] }\n",
			})
			w.apply()
			var machines []map[string]any
			w.output("machines", &machines)
			if len(machines) != c.machines {
				t.Errorf("got %d machines, want %d", len(machines), c.machines)
			}
			for _, m := range machines {
				if m[c.userData] == nil || m[c.userData] == "" {
					t.Errorf("a machine has no %s: %v", c.userData, m)
				}
			}
			// A new package reaches every machine, and replaces or changes none.
			w.write(filepath.Join(w.dir, "logins"), "")
			w.write(filepath.Join(w.dir, "new.auto.tfvars"), strings.Replace(joulePackage, "joule.deb", "joule-2.deb", 1))
			_, out := w.run("apply", "-no-color", "-auto-approve")
			logins, _ := os.ReadFile(filepath.Join(w.dir, "logins"))
			if !strings.Contains(out, "1 added, 0 changed, 1 destroyed") || len(slices.Compact(strings.Fields(string(logins)))) != c.machines {
				t.Errorf("it logged in to %q: %s", logins, out)
			}
			if name != "google" {
				w.refuses("destroy -no-color -auto-approve", "prevent_destroy")
			}
		})
	}
	t.Run("ssh", func(t *testing.T) {
		w := newWorkspace(t, map[string]string{"main.tf": withoutClouds(t, "ssh")})
		w.must("init", "-no-color")
		w.must("validate", "-no-color")
	})
}
