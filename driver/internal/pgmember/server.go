package pgmember

import (
	"cmp"
	"context"
	"errors"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/joulecloud/joule/driver/machine"
)

// server is a process of PostgreSQL.
type server struct {
	dir     string
	process *os.Process
	ended   chan struct{}
	err     error // why it has ended
}

// startServer starts PostgreSQL on the data in dir, with a configuration file and more settings.
func startServer(dir, file string, settings ...string) (*server, error) {
	if err := remove(filepath.Join(dir, "postmaster.pid")); err != nil { // its process ID may be in use again
		return nil, err
	}
	cmd := exec.Command("postgres", "-D", dir, "-c", "config_file="+file)
	for _, setting := range settings {
		cmd.Args = append(cmd.Args, "-c", setting)
	}
	cmd.Stderr = os.Stderr
	cmd.WaitDelay = 100 * time.Millisecond // its children may keep its log open
	wait, err := start(cmd)
	if err != nil {
		return nil, err
	}
	s := &server{dir: dir, process: cmd.Process, ended: make(chan struct{})}
	go func() {
		s.err = cmp.Or(wait(), errors.New("the server has shut down"))
		close(s.ended)
	}()
	return s, nil
}

func (s *server) hasEnded() bool {
	select {
	case <-s.ended:
		return true
	default:
		return false
	}
}

// serverStatus returns what the server of the data in dir says of itself: starting, standby, ready or stopping.
func serverStatus(dir string) string {
	const statusLine = 7
	lines := strings.Split(read(filepath.Join(dir, "postmaster.pid")), "\n")
	if len(lines) <= statusLine {
		return ""
	}
	return strings.TrimSpace(lines[statusLine])
}

// isOpen reports whether the server accepts connections.
func (s *server) isOpen() bool { return serverStatus(s.dir) == "ready" }

// opened is isOpen, and fails once the server has ended.
func (s *server) opened() (bool, error) {
	if s.hasEnded() {
		return false, s.err
	}
	return s.isOpen(), nil
}

func (s *server) awaitOpen(ctx context.Context) error {
	for {
		open, err := s.opened()
		if open || err != nil {
			return err
		}
		if !machine.Sleep(ctx, 50*time.Millisecond) {
			return ctx.Err()
		}
	}
}

// The signals that PostgreSQL stops at.
const (
	stopCleanly     = syscall.SIGINT
	stopImmediately = syscall.SIGQUIT
)

// How long a server may take to stop. The primary's clients are refused meanwhile, and it has just made a checkpoint.
const (
	stopLimit        = 5 * time.Minute
	primaryStopLimit = 15 * time.Second
	quitLimit        = 10 * time.Second // PostgreSQL kills its own processes after 5 s
)

// stop ends the server, by force once the limit has passed. No commit is lost by that: the next start replays the WAL.
func (s *server) stop(how syscall.Signal, limit time.Duration) {
	for _, signal := range []syscall.Signal{how, stopImmediately, syscall.SIGKILL} {
		_ = s.process.Signal(signal) // it may have ended
		select {
		case <-s.ended:
			return
		case <-time.After(limit):
			log.Printf("the server hasn't stopped within %v", limit)
		}
		limit = quitLimit
	}
}

// startAside starts a server that only this process knows, on other data than the member's.
func startAside(ctx context.Context, dir string, settings ...string) (_ *server, socketDir string, _ error) {
	socketDir = filepath.Join(runDir, filepath.Base(dir))
	if err := os.MkdirAll(socketDir, 0o700); err != nil {
		return nil, "", err
	}
	if err := remove(filepath.Join(socketDir, ".s.PGSQL.5432.lock")); err != nil {
		return nil, "", err
	}
	customers, err := validSettings(ctx, dir, item("config")) // the member's own server reports wrong ones
	if err != nil && !errors.Is(err, errWrongSettings) {
		return nil, "", err
	}
	file := filepath.Join(socketDir, "postgresql.conf")
	if err := write(file, baseSettings(keepTextSearch(dir, customers)).File()); err != nil {
		return nil, "", err
	}
	s, err := startServer(dir, file, slices.Concat([]string{
		"hba_file=" + jobRulesFile, "listen_addresses=", "unix_socket_directories=" + socketDir, "archive_mode=off",
		"shared_buffers=32MB", "huge_pages=off", "hot_standby=off",
	}, settings)...)
	if err != nil {
		return nil, "", err
	}
	if err := s.awaitOpen(ctx); err != nil {
		s.stop(stopImmediately, quitLimit)
		return nil, "", err
	}
	return s, socketDir, nil
}
