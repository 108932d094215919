package batchinit

import (
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	endingFile = ".joule-ending"
	// stopPatience is how long a stop signal waits for a file to be closed. A task may have only 5 s in all.
	stopPatience = time.Second
	exitSignal   = 128 // plus the signal's number
	signalMax    = 64
)

// ending says whether the files that a command has left are fit for a copy.
type ending struct {
	Succeeded bool   // by itself, with exit code 0
	Torn      string // why a file may be half written
}

// guard watches over the files of a command that has a checkpoint.
type guard struct {
	Files
	withOut bool
	ended   chan struct{} // closed when none of the command's processes is left
	// writingAtStop is the file that was half written at the first stop signal, or "". It is nil until then.
	writingAtStop atomic.Pointer[string]
}

// activeGuard is that of the running command, if it has a checkpoint.
var activeGuard atomic.Pointer[guard]

// guarded runs a command, and records how it has left its files.
func (f Files) guarded(run func() int) int {
	g := &guard{Files: f, withOut: f.hasOut(), ended: make(chan struct{})}
	_ = os.Remove(f.TaskDir + "/" + endingFile) // only a restarted task has one
	h := f.readHistory()
	h.Files = f.describeFiles(g.withOut)
	_ = f.writeJSON(historyFile, h) // without it, every file is new
	activeGuard.Store(g)
	defer activeGuard.Store(nil)
	go f.watchPauses(g.ended)

	exit := run()
	killOthers()
	close(g.ended)
	_ = f.writeJSON(endingFile, g.judge(exit)) // without it, no last copy is made
	return exit
}

func (f Files) hasOut() bool {
	_, err := os.Stat(f.TaskDir + OutDir)
	return err == nil
}

func (f Files) watchPauses(ended <-chan struct{}) {
	for {
		select {
		case <-ended:
			return
		case <-time.After(time.Second):
			f.resumeAbandoned()
		}
	}
}

// BeforeSignal is called before the init passes a signal on to its command, and after is called once it has.
// They let a stop signal arrive between two saves, not within one.
func BeforeSignal(sig os.Signal) (after func()) {
	g := activeGuard.Load()
	if g == nil || sig != unix.SIGTERM && sig != unix.SIGINT || g.writingAtStop.Load() != nil {
		return func() {}
	}
	pause, writing := g.pauseWhenSettled(g.readHistory(), g.withOut, stopPatience)
	g.writingAtStop.Store(&writing)
	return func() { pause.resumeCommandFirst(g.ended) }
}

// judge decides by a command's exit code whether it may have ended within a save.
func (g *guard) judge(exit int) ending {
	writing := g.writingAtStop.Load()
	wasStopped := writing != nil
	wasInterrupted := wasStopped && *writing != ""
	isSignal := exit > exitSignal && exit <= exitSignal+signalMax // exit(-1) gives 255
	switch {
	case !wasStopped && exit == 0:
		return ending{Succeeded: true}
	case wasInterrupted:
		return ending{Torn: "the command was stopped while it wrote " + *writing}
	case exit == exitSignal+int(unix.SIGKILL), isSignal && !wasStopped:
		return ending{Torn: "the command was killed, perhaps while it wrote a file"}
	case wasStopped && (exit == 0 || isSignal):
		return ending{}
	}
	for name, last := range g.readHistory().Files {
		now, err := os.Stat(g.Root + name)
		if err == nil && now.Size() < last.Size && strings.HasPrefix(name, CheckpointDir+"/") {
			return ending{Torn: fmt.Sprintf("the command failed, and %s has shrunk from %d to %d bytes", name, last.Size, now.Size())}
		}
	}
	return ending{}
}
