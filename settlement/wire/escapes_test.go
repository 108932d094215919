package wire

import (
	"testing"
	"unicode"
)

// KeepStoredEscapes helps only with blocks that are stored. For new blocks, all servers must escape alike.
func TestGoEscapesAsTheReleasedPackagesDo(t *testing.T) {
	if unicode.Version != "17.0.0" {
		t.Errorf("this Go has Unicode %s, so %%q prints characters that released servers escape, and they would diverge "+
			"during an upgrade: make the ledger's refusals escape what Unicode 17 lacks", unicode.Version)
	}
}
