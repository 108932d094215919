package tasklogs

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// logFile is where the collector of a FIFO writes. Beside .TASK.stdout.fifo, that is TASK.stdout.N with the highest N.
// A new collector appends to the same file, so the output stays in order.
type logFile struct{ root, fifo string }

// append returns how many bytes it has written. It creates no file, and follows no link.
func (l logFile) append(output []byte) int {
	file, err := openAs(l.root, l.newest(), 0, unix.O_WRONLY|unix.O_APPEND)
	if err != nil {
		return 0
	}
	defer func() { _ = file.Close() }()
	n, _ := file.Write(output) // the caller counts the rest as dropped
	return n
}

func (l logFile) newest() string {
	prefix := strings.TrimSuffix(strings.TrimPrefix(filepath.Base(l.fifo), "."), "fifo")
	highest := 0
	for _, name := range l.names() {
		suffix, isLog := strings.CutPrefix(name, prefix)
		n, err := strconv.Atoi(suffix)
		if isLog && err == nil {
			highest = max(highest, n)
		}
	}
	return filepath.Join(filepath.Dir(l.fifo), prefix+strconv.Itoa(highest))
}

// namesMax bounds the shim's memory, since a job's artifacts can fill the directory.
const namesMax = 10_000

func (l logFile) names() []string {
	dir, err := openAs(l.root, filepath.Dir(l.fifo), os.ModeDir, unix.O_RDONLY)
	if err != nil {
		return nil
	}
	defer func() { _ = dir.Close() }()
	names, _ := dir.Readdirnames(namesMax) // without any, the first file is tried
	return names
}
