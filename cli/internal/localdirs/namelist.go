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
func (s Shared) madeList() nameList    { return nameList{s.statePath(""), "made"} }
func (s Shared) deletedList() nameList { return nameList{s.statePath(""), "deleted"} }

func (l nameList) read() []string {
	return strings.FieldsFunc(string(readFile(l.dir, l.file)), func(r rune) bool { return r == 0 })
}

func (l nameList) write(names []string) error {
	if slices.Equal(names, l.read()) {
		return nil
	}
	return writeFile(l.dir, l.file, []byte(strings.Join(names, "\x00")))
}

// readFile returns nil for a file that can't be read. A host may have written the file as a result, or made it a link.
func readFile(dir, name string) []byte {
	f, err := os.OpenInRoot(dir, name)
	if err != nil {
		return nil
	}
	defer func() { _ = f.Close() }()
	const bytesMax = 256 << 20
	text, _ := io.ReadAll(io.LimitReader(f, bytesMax))
	return text
}

func writeFile(dir, name string, text []byte) error {
	temp, err := os.CreateTemp(dir, filetree.StagePrefix) // no run is sent such a file
	if err != nil {
		return err
	}
	_ = temp.Chmod(0o644) // other users may share the checkpoint; not every file system has modes
	return atomicfile.FillVia(temp, filepath.Join(dir, name), func(f *os.File) error {
		_, err := f.Write(text)
		return err
	})
}
