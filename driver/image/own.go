package image

import (
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// What is looked at for one task, which can make more. A tmpfs names the newest
// first, so what the host puts beside that is seen all the same.
const (
	ownDirsMax  = 64
	ownFilesMax = 4096
)

const (
	// ownRest follows for each file that was looked at, which takes a hundredth of it,
	// and tenfold for each directory.
	ownRest = 100 * time.Microsecond
	// ownLate is when to look again where the kernel has no watch left to tell when.
	ownLate = 250 * time.Millisecond
)

// owner gives what somebody of the host puts into a directory to the task, whose
// ids the directory's file system can't show: a tmpfs can only from Linux 6.3 on,
// and Nomad's secrets lie on one. The id that the task sees is the host's, as it
// would be through a mapped mount.
//
// The task may change everything there meanwhile, so nothing is reached by a
// path: only by the descriptor of a directory and a name in it that isn't
// followed. And it may do so without end: a rest follows each look, so that this
// costs a few hundredths of a core at most, and no other task waits for it.
type owner struct {
	top     int // the directory
	ids     IDs // the task's
	watches *watches
	watched []int32       // the numbers of its watches
	changed chan struct{} // holds one when something changed since the last look
	end     chan struct{}
	ended   chan struct{}

	// Of the last look:
	dirs, files int
	unwatched   error // why not all changes will be told
}

// own begins to give away what a root's record says: what is there when it
// returns is the task's.
func (s *Store) own(rec *rootRecord) error {
	for _, dir := range rec.Owned {
		top, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		if err != nil {
			return fmt.Errorf("give %q to the task: %w", dir, err)
		}
		o := &owner{top: top, ids: rec.IDs, watches: &s.watches,
			changed: make(chan struct{}, 1), end: make(chan struct{}), ended: make(chan struct{})}
		err = o.look()
		if o.unwatched != nil {
			s.log.Warn("what Nomad gives a task later on becomes the task's own with a delay", "id", rec.ID, "error", o.unwatched)
		}
		go o.run()
		s.mu.Lock()
		s.owners[rec.ID] = append(s.owners[rec.ID], o)
		s.mu.Unlock()
		if err != nil {
			return fmt.Errorf("give what is in %q to the task: %w", dir, err)
		}
	}
	return nil
}

// disown ends that.
func (s *Store) disown(id string) {
	s.mu.Lock()
	owners := s.owners[id]
	delete(s.owners, id)
	s.mu.Unlock()
	for _, o := range owners {
		close(o.end)
		<-o.ended
	}
}

// tell has the owner look again. It doesn't wait for that.
func (o *owner) tell() {
	select {
	case o.changed <- struct{}{}:
	default:
	}
}

func (o *owner) run() {
	defer close(o.ended)
	defer unix.Close(o.top)
	defer o.watches.remove(o)
	for {
		select {
		case <-time.After(time.Duration(10*o.dirs+o.files) * ownRest):
		case <-o.end:
			return
		}
		var late <-chan time.Time
		if o.unwatched != nil {
			late = time.After(ownLate)
		}
		select {
		case <-o.changed:
		case <-late:
		case <-o.end:
			return
		}
		// What can't be given away the task can't read, and says so itself.
		_ = o.look()
	}
}

// look gives away all that the task doesn't have yet.
func (o *owner) look() error {
	o.watches.remove(o)
	o.dirs, o.files, o.unwatched = 0, 0, nil
	return o.give(o.top, ".")
}

// give gives the entry of a directory to the task, unless it has it already, and
// what is in it. One that is gone is nobody's.
func (o *owner) give(dir int, name string) error {
	o.files++
	var st unix.Stat_t
	err := unix.Fstatat(dir, name, &st, unix.AT_SYMLINK_NOFOLLOW)
	uid, hasUID := o.ids.onHost(st.Uid)
	gid, hasGID := o.ids.onHost(st.Gid)
	if err == nil && hasUID && hasGID && !o.ids.hasHostID(st.Uid) && !o.ids.hasHostID(st.Gid) {
		err = unix.Fchownat(dir, name, int(uid), int(gid), unix.AT_SYMLINK_NOFOLLOW)
	}
	if err == nil && st.Mode&unix.S_IFMT == unix.S_IFDIR && o.dirs < ownDirsMax {
		err = o.enter(dir, name)
	}
	if errors.Is(err, unix.ENOENT) {
		return nil
	}
	return err
}

// enter watches a directory, then gives away what is in it: so nothing that
// comes in between is missed.
func (o *owner) enter(dir int, name string) error {
	fd, err := unix.Openat(dir, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil // gone, or something else by now
	}
	f := os.NewFile(uintptr(fd), name)
	defer f.Close()
	o.dirs++
	if err := o.watches.add(fd, o); err != nil {
		o.unwatched = err
	}
	for {
		names, err := f.Readdirnames(256)
		for _, n := range names {
			if o.files >= ownFilesMax {
				return nil
			}
			if err := o.give(fd, n); err != nil {
				return err
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}
