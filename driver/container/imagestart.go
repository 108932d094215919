package container

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/joulecloud/joule/driver/cgroup"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/image"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/driver/shim"
)

// withdrawWait is how long a container may take to go that was made of the wrong image.
const withdrawWait = 10 * time.Second

// imageStart is the start of a task with an image.
type imageStart struct {
	r       *Runner
	store   *image.Store
	dir, id string // the task's directory, the container's id
	req     *hostapi.StartRequest
	task    *oci.Task // without what its image decides
	group   *cgroup.Group
	runtime oci.Found
}

// launch makes the container of the image that the reference meant last time, while the
// registry says what it means now and a settlement server opens the lease. Where it means
// another image, that container is withdrawn.
func (s *imageStart) launch(ctx context.Context, paid <-chan struct{}, note func(string)) (Proc, error) {
	s.store = s.r.images()
	if guess := s.guess(); guess != nil {
		p, err := s.launchGuess(ctx, guess, paid, note)
		s.store.Release(guess)
		if !errors.Is(err, image.ErrNotCached) {
			return p, err
		}
	}
	select {
	case <-paid:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if err := s.r.checkImage(s.req); err != nil {
		return nil, err
	}
	s.store = s.r.images() // a disk may have been mounted over it
	timeout := timeoutOf(s.req)
	pullCtx, cancel := context.WithTimeoutCause(ctx, timeout, pullTimeout(timeout))
	defer cancel()
	im, err := pull(pullCtx, s.store, s.req, false, note)
	if err != nil {
		return nil, err
	}
	defer s.store.Release(im)
	s.noteNetwork(note)
	return launched(s.launchOf(ctx, im, false))
}

// guess is the image that the task will have as a rule; nil: it isn't here. A task with
// volumes must not be made of another one, since they are given what the image has.
func (s *imageStart) guess() *image.Image {
	ref, err := imageRef(s.req)
	if err != nil || len(s.req.Volumes) > 0 || s.r.checkImage(s.req) != nil {
		return nil
	}
	return s.store.Latest(ref)
}

// launchGuess returns image.ErrNotCached where the task's image has to be fetched.
func (s *imageStart) launchGuess(ctx context.Context, guess *image.Image, paid <-chan struct{}, note func(string)) (Proc, error) {
	var im *image.Image
	var pullErr error
	asked := make(chan struct{})
	go func() {
		defer close(asked)
		askCtx, cancel := withinPaidTime(ctx, paid, timeoutOf(s.req))
		defer cancel()
		im, pullErr = pull(askCtx, s.store, s.req, true, note)
	}()
	p, err := s.launchOf(ctx, guess, true)
	<-asked
	if im != nil {
		defer s.store.Release(im)
	}
	if pullErr == nil && im.ID == guess.ID {
		s.noteNetwork(note)
		if err == nil {
			err = writeImageFile(s.dir, imageFile{ID: im.ID, StopSignal: im.Config.StopSignal})
		}
		if err == nil {
			return p, nil
		}
	}
	if p != nil {
		if withdrawErr := s.r.withdraw(ctx, s.id, p.Proc); withdrawErr != nil {
			return nil, errors.Join(err, withdrawErr)
		}
	}
	switch {
	case pullErr != nil:
		return nil, pullErr
	case im.ID == guess.ID:
		return nil, err
	}
	s.noteNetwork(note)
	return launched(s.launchOf(ctx, im, false))
}

// withinPaidTime bounds what a customer's pull may take from when it is paid for.
func withinPaidTime(ctx context.Context, paid <-chan struct{}, timeout time.Duration) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		select {
		case <-paid:
		case <-ctx.Done():
			return
		}
		timer := time.NewTimer(timeout)
		defer timer.Stop()
		select {
		case <-timer.C:
			cancel(pullTimeout(timeout))
		case <-ctx.Done():
		}
	}()
	return ctx, func() { cancel(nil) }
}

// launchOf launches the task's shim with a container of an image. What fails leaves no root.
func (s *imageStart) launchOf(ctx context.Context, im *image.Image, guessed bool) (*process, error) {
	t := *s.task
	t.Mounts = slices.Clone(t.Mounts)
	early := make(chan *shim.Early, 1)
	go func() { early <- shim.StartEarly(s.r.shimPath(), s.dir) }()
	err := s.prepare(ctx, im, &t, guessed)
	if err != nil {
		(<-early).Cancel()
	} else {
		var p *process
		if p, err = s.r.launch(ctx, s.dir, s.id, s.req, &t, s.group, s.runtime, <-early); err == nil {
			return p, nil
		}
	}
	return nil, errors.Join(err, s.r.unmount(s.id))
}

// prepare makes the task's root of its image.
func (s *imageStart) prepare(ctx context.Context, im *image.Image, t *oci.Task, guessed bool) error {
	mapIDs, err := s.r.givesIDs(s.runtime) // that may have been chosen while there was no cache
	if err != nil {
		return err
	}
	fromImage(t, s.req, &im.Config)
	if len(t.Args) == 0 {
		return fmt.Errorf("command: must not be empty: image %q has no command of its own", s.req.Image)
	}
	if _, err := ParseSignal(im.Config.StopSignal); err != nil {
		return fmt.Errorf("image %q: its stop signal %w", s.req.Image, err)
	}
	if err := writeImageFile(s.dir, imageFile{ID: im.ID, StopSignal: im.Config.StopSignal, Guessed: guessed}); err != nil {
		return err
	}
	if s.req.Init {
		s.r.withInit(t)
	}
	volumes, err := s.r.cfg.Isolation.makeVolumes(s.req)
	if err != nil {
		return err
	}
	t.Mounts = append(t.Mounts, volumes...)
	files, err := networkFiles(s.dir, t)
	if err != nil {
		return err
	}
	t.Mounts = append(t.Mounts, files...)
	if err := s.r.mountResolvConf(ctx, s.id, s.req, t); err != nil {
		return err
	}
	if err := s.r.makeRoot(ctx, s.store, im, s.id, s.req, t, mapIDs); err != nil || !mapIDs {
		return err
	}
	if t.NetworkPath != "" {
		// The namespace isn't the task's own, so no capability of its own counts
		// there; as Docker has it, every port is open to it.
		return openLowPorts(t.NetworkPath)
	}
	return nil
}

// noteNetwork tells a customer whose job names no network what the task has.
func (s *imageStart) noteNetwork(note func(string)) {
	switch {
	case !s.task.NetworkNone || s.req.NetworkNone:
	case s.req.Service != nil:
		note("Users reach the task by its service. It has no other network: a group's of mode \"bridge\" has one")
	default:
		note("The task has no network: this host doesn't share its own. A group's network of mode \"bridge\" has one")
	}
}

// withdraw removes a container whose image was guessed wrong, also where its start was given
// up meanwhile.
func (r *Runner) withdraw(ctx context.Context, id string, p *shim.Proc) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), withdrawWait)
	defer cancel()
	if err := p.Withdraw(ctx); err != nil {
		return err
	}
	return r.unmount(id)
}

// withdrawGuess does so for a hostd that was killed before the registry had answered.
func (r *Runner) withdrawGuess(dir string, p *shim.Proc) error {
	if f, err := readImageFile(dir); err != nil || !f.Guessed {
		return nil // it has no image, or the right one
	}
	if err := r.withdraw(context.Background(), filepath.Base(dir), p); err != nil {
		return err
	}
	return fmt.Errorf("the registry hadn't said yet what its image is: %w", shim.ErrNotLaunched)
}
