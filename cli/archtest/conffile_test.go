package archtest

import (
	"crypto/sha256"
	"fmt"
	"os"
	"testing"
)

// joule join edits hostd.hcl. If the package's copy changes too, even in a comment, dpkg stops every host's
// upgrade to ask which one to keep.
func TestPackagedHostConfigurationIsUnchanged(t *testing.T) {
	const released = "039e3daf7b892669a742f93d1bf3c63977240c13941bcd3e848f6388a32390af"
	text, err := os.ReadFile("../../tools/nfpm/files/hostd.hcl")
	if err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprintf("%x", sha256.Sum256(text)); got != released {
		t.Error("tools/nfpm/files/hostd.hcl has changed: describe new keys in docs/reference/hostd-config.md instead")
	}
}
