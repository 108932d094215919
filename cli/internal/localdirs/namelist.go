package localdirs

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/joulecloud/joule/internal/atomicfile"
	"github.com/joulecloud/joule/internal/filetree"
)

// ResultsFile lists the results in a checkpoint's directory. It is in that directory, so a move or a copy includes it.
const ResultsFile = ".joule-results"

// nameList is a file with names of a checkpoint's entries, separated by zero bytes.
type nameList struct{ dir, file string }

func (s Shared) resultsList() nameList { return nameList{s.checkpoint, ResultsFile} }
func (s Shared) madeList() nameList    { return nameList{s.stateDir, "made"} }
func (s Shared) deletedList() nameList { return nameList{s.stateDir, "deleted"} }

func (l nameList) read() []string {
	f, err := os.OpenInRoot(l.dir, l.file)
	if err != nil {
		return nil
	}
	defer func() { _ = f.Close() }()
	const bytesMax = 256 << 20 // a host may have written it as a result
	text, _ := io.ReadAll(io.LimitReader(f, bytesMax))
	return strings.FieldsFunc(string(text), func(r rune) bool { return r == 0 })
}

func (l nameList) write(names []string) error {
	if slices.Equal(names, l.read()) {
		return nil
	}
	path := filepath.Join(l.dir, l.file)
	temp, err := os.CreateTemp(l.dir, filetree.StagePrefix) // no run is sent such a file
	if err != nil {
		return err
	}
	_ = temp.Chmod(0o644) // other users may share the checkpoint; not every file system has modes
	return atomicfile.FillVia(temp, path, func(f *os.File) error {
		_, err := f.WriteString(strings.Join(names, "\x00"))
		return err
	})
}
