package filetree

import (
	"os"
	"strings"
)

const (
	// LinkSuffix ends the name of an object that stands for a link, and holds its target. `rclone --links` does the same.
	LinkSuffix = ".rclonelink"
	// LinksOffset is the offset of a piece that asks its receiver to call RestoreLinks. Release 0.6 ignores that piece.
	LinksOffset = -1
)

// RestoreLinks turns the files with LinkSuffix into links. A file stays if its link would lead out, or its name is taken.
func RestoreLinks(root *os.Root) error {
	const pathMax = 4096
	return Walk(root.Name(), nil, func(e Entry) error {
		name, isLink := strings.CutSuffix(e.Name, LinkSuffix)
		if !isLink || !e.Info.Mode().IsRegular() || e.Info.Size() >= pathMax {
			return nil
		}
		target, err := root.ReadFile(e.Name)
		if err != nil || !IsInner(name, string(target)) {
			return err
		}
		if err := root.Symlink(string(target), name); err != nil {
			return nil // the sender looks for the files that have stayed
		}
		return root.Remove(e.Name)
	})
}
