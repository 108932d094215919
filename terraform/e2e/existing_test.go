package e2e

import (
	"path/filepath"
	"strings"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// refuses checks that a command fails with all these words.
func (w *workspace) refuses(command string, words ...string) {
	w.t.Helper()
	code, out := w.run(strings.Fields(command)...)
	for _, want := range words {
		if code != 1 || !strings.Contains(out, want) {
			w.t.Errorf("%s: exit code %d, want 1 and %q: %s", command, code, want, out)
		}
	}
}

// What the ledger has is refused in the plan, with the import that takes it over.
func TestNothingIsCreatedOverWhatExists(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	files := map[string]string{"provider.tf": s.provider("operator"), "main.tf": everything}
	early, owner := newWorkspace(t, files), newWorkspace(t, files)
	early.must("init")
	early.must("plan", "-out=saved")
	owner.apply()
	early.refuses("apply -no-color saved", "It exists already")

	files["main.tf"] = strings.NewReplacer("joule_supplier.west.name", `"west-dc"`, "joule_host.dc1.name", `"dc-1"`).Replace(everything)
	second := newWorkspace(t, files)
	second.must("init")
	second.refuses("plan -no-color", "import joule_customer.NAME acme", "import joule_supplier.NAME west-dc", "import joule_host.NAME dc-1", "import joule_offer.NAME dc-1")

	// A renamed key would retire the host, and then fail to enrol it.
	main := filepath.Join(owner.dir, "main.tf")
	owner.write(main, strings.NewReplacer(`"acme"`, `"cv"`, "dc1", "dc2", `"dc-1"`, `"dc-2"`).Replace(everything))
	owner.refuses("apply -no-color -auto-approve", `belongs to customer "acme"`, "has this public_key", "moved block")
	owner.write(main, everything)
	if owner.unchanged(); s.host(t).Retired {
		t.Fatal("the host was retired")
	}

	// A host that was retired elsewhere holds up nothing but changes of its own.
	if _, err := s.api.RetireHost(t.Context(), &joulev1.RetireHostRequest{Key: "by hand", Host: "dc-1"}); err != nil {
		t.Fatal(err)
	}
	if code, out := owner.run("plan", "-no-color", "-detailed-exitcode"); code != 0 || !strings.Contains(out, "Warning: The host is retired") {
		t.Errorf("exit code %d, want no change and a warning: %s", code, out)
	}
	owner.write(main, strings.Replace(everything, `"0.90"`, `"0.95"`, 1))
	owner.refuses("plan -no-color", "Error: The host is retired")
	owner.write(main, everything)
	owner.must("destroy", "-auto-approve")
}
