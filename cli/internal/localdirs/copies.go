package localdirs

import (
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
)

// A project may be copied with cp -r, scp or zip. Those give files new times, and may turn links into files.

// addSums notes the checksums of the files that dir still has as they were noted.
func (inv Inventory) addSums(dir string) {
	for i, n := range inv {
		if n.Sum == 0 && n.Type.IsRegular() && len(inv[i:i+1].Changed(dir)) == 0 {
			inv[i].Sum = sumOf(dir, string(n.Name))
		}
	}
}

// acceptCopies notes the new times of the files whose content is unchanged. Otherwise the copy of an old result would
// seem newer than the version in a saved /out, and replace it (rule R3).
func (inv Inventory) acceptCopies(dir string) {
	changed := TakeInventory(dir, inv.Changed(dir)).files().byName()
	for i, n := range inv {
		now, isChanged := changed[string(n.Name)]
		if isChanged && n.Sum != 0 && now.Size == n.Size && sumOf(dir, string(n.Name)) == n.Sum {
			inv[i].ModTime = now.ModTime
		}
	}
}

// sumOf returns 0 for a file that can't be read.
func sumOf(dir, name string) uint32 {
	f, err := os.OpenInRoot(dir, name)
	if err != nil {
		return 0
	}
	defer func() { _ = f.Close() }()
	sum := crc32.NewIEEE()
	if _, err := io.Copy(sum, f); err != nil {
		return 0
	}
	return sum.Sum32()
}

// restoreLinks removes a SavedOutFile that is only a copy of a run's archive. Otherwise it would count as an oldCopy,
// which runs with any --out start with.
func (s Shared) restoreLinks() {
	newest := filepath.Join(StateDir, newestLink)
	info, err := os.Lstat(filepath.Join(s.checkpoint, newest))
	if err == nil && info.Mode().IsRegular() && s.hasOldCopy() && sumOf(s.checkpoint, newest) == sumOf(s.checkpoint, SavedOutFile) {
		_ = s.remove([]savedRun{oldCopy}) // if it stays, a run starts with too many files, and loses none
	}
}
