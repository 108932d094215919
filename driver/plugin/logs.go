package plugin

import (
	"os"
	"path/filepath"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/internal/tasklogs"
)

// holdLogs keeps a task's log FIFOs open until release is called. hostd may end one shim and launch another
// during a start, and Nomad's collector would stop reading at the first one's end.
func holdLogs(req *hostapi.StartRequest) (release func()) {
	var held []*os.File
	for _, path := range []string{req.StdoutPath, req.StderrPath} {
		fifo, err := tasklogs.OpenFIFO(filepath.Dir(req.AllocDir), path)
		if err == nil { // the task may have no logs, and its shim reports a bad FIFO
			held = append(held, fifo)
		}
	}
	return func() {
		for _, fifo := range held {
			_ = fifo.Close() // nothing was written
		}
	}
}
