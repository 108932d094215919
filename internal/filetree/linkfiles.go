package filetree

import (
	"os"
	"strings"
)

// LinkSuffix ends the name of an object that stands for a link, and holds its target. `rclone --links` does the same.
const LinkSuffix = ".rclonelink"

// RestoreLinks turns the files with LinkSuffix into links. A file stays if its link would lead out, or its name is taken.
func RestoreLinks(root *os.Root, skip func(name string) bool) error {
	const pathMax = 4096
	return Walk(root.Name(), skip, func(e Entry) error {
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
