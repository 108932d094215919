package nomadguard

import (
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/prometheus/procfs"
)

// overload describes an end of the client that a job can have caused.
type overload struct {
	cause string // what the client did, such as "crashed"

	// These are known only if the guard has killed the client.
	endlessFiles []string // paths of open files that could fill its memory, other than logs
	callers      []string // paths of the sockets at which tasks were connected to it
}

// inspect notes what an overloaded client is working on. A task could hide that as soon as the client has ended.
func inspect(client procfs.Proc, cause string) *overload {
	found := &overload{cause: cause}
	descriptors, _ := client.FileDescriptors() // a process that has ended has none
	for _, fd := range descriptors {
		link := fmt.Sprintf("/proc/%d/fd/%d", client.PID, fd)
		path, _ := os.Readlink(link) // it may have been closed
		info, err := os.Stat(link)
		if err == nil && isEndless(info) && !strings.Contains(path, "/alloc/logs/") {
			found.endlessFiles = append(found.endlessFiles, path)
		}
	}
	const columnState, columnPath, stateConnected = 5, 7, "03"
	sockets, _ := os.ReadFile(fmt.Sprintf("/proc/%d/net/unix", client.PID))
	for line := range strings.Lines(string(sockets)) {
		row := strings.Fields(line)
		if len(row) > columnPath && row[columnState] == stateConnected {
			found.callers = append(found.callers, row[columnPath])
		}
	}
	return found
}

// isEndless reports whether reading a file whole could fill the client's memory.
func isEndless(info fs.FileInfo) bool {
	return info.Mode()&fs.ModeNamedPipe != 0 || info.Mode().IsRegular() && info.Size() > harmlessCost
}

// hasPathOf reports whether one of the paths leads into an allocation's directory.
func hasPathOf(paths []string, alloc string) bool {
	return slices.ContainsFunc(paths, func(path string) bool { return strings.Contains(path, "/"+alloc+"/") })
}
