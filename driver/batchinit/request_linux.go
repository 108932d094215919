package batchinit

import (
	"compress/gzip"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/joulecloud/joule/driver/dirstream"
)

// serve carries out one request, in a process beside the init.
func serve(verb, argument string) error {
	switch verb {
	case Shell:
		return execShell(argument)
	case Dial:
		return dial(argument)
	case SFTP:
		return serveSFTP()
	}
	if os.Getenv(ConfigVariable) == "" {
		return fmt.Errorf("request %q: the task has no %s", verb, ConfigVariable)
	}
	return serveRun(verb, argument)
}

// serveRun carries out a request that needs the init.
func serveRun(verb, argument string) error {
	if verb == Save || verb == SaveVolumes {
		raiseOOMScore(oomScoreMax) // without memory for both, the save fails, and the command goes on
	}
	control, err := openPipe(pipeDir()+controlPipe, os.O_WRONLY)
	if err != nil {
		return err
	}
	defer func() { _ = control.Close() }()
	reporter := &progressReporter{control: control}
	switch verb {
	case Start, Release, Loaded, Stored, Failed, Resumable, WantInput, NotFetched:
		_, err = fmt.Fprintln(control, verb)
	case Say:
		_, err = fmt.Fprintf(control, "%s %.900s\n", Say, strings.Join(strings.Fields(argument), " ")) // one atomic write
	case ExitCode:
		err = printExitCode()
	case AwaitFetch:
		_, err = fmt.Fprint(os.Stdout, taskFiles().awaitFetch())
	case PutPieces:
		err = dirstream.UnpackPieces(io.TeeReader(os.Stdin, reporter), argument)
	case GetPlain:
		err = dirstream.PackPlain(io.MultiWriter(os.Stdout, reporter), argument)
	case Put:
		_, err = dirstream.Unpack(io.TeeReader(os.Stdin, reporter), argument, dirstream.AllLinks)
	case Get:
		err = awaitReceiver(dirstream.PackSnapshot(io.MultiWriter(os.Stdout, reporter), argument))
	case Save:
		err = awaitReceiver(taskFiles().Save(argument, io.MultiWriter(os.Stdout, reporter)))
	case RestoreVolume:
		err = taskFiles().RestoreVolume(argument, io.TeeReader(os.Stdin, reporter), os.Stdout)
	case SaveVolume:
		var skipped string
		skipped, err = taskFiles().SaveVolume(argument, os.Stdin, io.MultiWriter(os.Stdout, reporter))
		if skipped != "" && err == nil {
			err = serveRun(Say, "the previous checkpoint stays: "+skipped)
		}
	case SaveVolumes:
		err = taskFiles().SaveVolumes(argument, os.Stdin, io.MultiWriter(os.Stdout, reporter))
	case Names:
		_, err = dirstream.Survey(argument, printName)
	case Fingerprint:
		err = printFingerprint(argument)
	case Stdin:
		if err = copyStdin(); err == nil {
			_, err = fmt.Fprintln(control, stdinEnded)
		}
	default:
		err = fmt.Errorf("unknown request %q", verb)
	}
	return err
}

// awaitReceiver waits for standard input to end, unless sending has failed. The driver drops unsent output soon after
// a process ends.
func awaitReceiver(sendErr error) error {
	if sendErr != nil {
		return sendErr
	}
	_, err := io.Copy(io.Discard, os.Stdin)
	return err
}

func printName(name string, info fs.FileInfo) {
	if info.Mode().IsRegular() {
		_, _ = io.WriteString(os.Stdout, name+"\x00") // a receiver that has gone needs no more
	}
}

func printExitCode() error {
	code, err := os.ReadFile(endedPath())
	if err != nil {
		return err
	}
	_, err = os.Stdout.Write(code)
	return err
}

func printFingerprint(dir string) error {
	sum, err := dirstream.Fingerprint(dir)
	if errors.Is(err, fs.ErrNotExist) { // the command is deleting files, so the directory has changed
		sum, err = rand.Text(), nil
	}
	if err != nil {
		return err
	}
	_, err = io.WriteString(os.Stdout, sum)
	return err
}

func copyStdin() error {
	pipe, err := openPipe(pipeDir()+stdinPipe, os.O_WRONLY)
	if err != nil {
		return err
	}
	defer func() { _ = pipe.Close() }()
	zipped, err := gzip.NewReader(os.Stdin)
	if err != nil {
		return err
	}
	zipped.Multistream(false)
	_, err = io.Copy(pipe, zipped)
	return err
}

// progressReporter tells the init, at most once a second, that bytes are passing.
type progressReporter struct {
	control io.Writer
	last    time.Time
}

func (r *progressReporter) Write(p []byte) (n int, err error) {
	if time.Since(r.last) > time.Second {
		r.last = time.Now()
		_, err = fmt.Fprintln(r.control, progress)
	}
	return len(p), err
}
