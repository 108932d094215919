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
	sockets := map[string]bool{}
	descriptors, _ := client.FileDescriptors() // a process that has ended has none
	for _, fd := range descriptors {
		link := fmt.Sprintf("/proc/%d/fd/%d", client.PID, fd)
		path, _ := os.Readlink(link) // it may have been closed
		if strings.HasPrefix(path, "socket:") {
			sockets[path] = true
			continue
		}
		info, err := os.Stat(link)
		if err == nil && isEndless(info) && !strings.Contains(path, "/alloc/logs/") {
			found.endlessFiles = append(found.endlessFiles, path)
		}
	}
	for _, table := range socketTables() {
		found.callers = append(found.callers, connectedPaths(table, sockets)...)
	}
	return found
}

// socketTables returns the file that lists the unix sockets, for each network namespace. An accepted
// connection is listed in the caller's.
func socketTables() map[string]string {
	tables := map[string]string{}
	all, _ := procfs.AllProcs() // no caller is then known
	for _, p := range all {
		if network, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", p.PID)); err == nil && tables[network] == "" {
			tables[network] = fmt.Sprintf("/proc/%d/net/unix", p.PID)
		}
	}
	return tables
}

// connectedPaths returns the paths of the connected ones among the sockets, which are named as in /proc/PID/fd.
func connectedPaths(table string, sockets map[string]bool) (paths []string) {
	const columnState, columnInode, columnPath, stateConnected = 5, 6, 7, "03"
	text, _ := os.ReadFile(table) // its process may have ended
	for line := range strings.Lines(string(text)) {
		row := strings.Fields(line)
		if len(row) > columnPath && row[columnState] == stateConnected && sockets["socket:["+row[columnInode]+"]"] {
			paths = append(paths, row[columnPath])
		}
	}
	return paths
}

// isEndless reports whether reading a file whole could fill the client's memory.
func isEndless(info fs.FileInfo) bool {
	return info.Mode()&fs.ModeNamedPipe != 0 || info.Mode().IsRegular() && info.Size() > harmlessCost
}

// hasPathOf reports whether one of the paths leads into an allocation's directory.
func hasPathOf(paths []string, alloc string) bool {
	return slices.ContainsFunc(paths, func(path string) bool { return strings.Contains(path, "/"+alloc+"/") })
}
