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

// withdrawWait bounds the removal of a container that was created from the wrong image.
const withdrawWait = 10 * time.Second

// imageStart is the start of a task with an image.
type imageStart struct {
	r       *Runner
	store   *image.Store
	dir, id string // the task's directory, the container's id
	req     *hostapi.StartRequest
	task    *oci.Task // without the settings from its image
	group   *cgroup.Group
	runtime oci.Found
	models  []*image.Image // pinned, in the order of req.Models
}

// launch creates the task's container. It speculatively uses the image that the reference
// last resolved to, while the registry resolves it again and a settlement server opens the
// lease. If the image has changed, it withdraws that container and creates another.
func (s *imageStart) launch(ctx context.Context, paid <-chan struct{}, note func(string)) (Proc, error) {
	s.store = s.r.images()
	if guess := s.guess(); guess != nil {
		p, err := s.launchGuess(ctx, guess, paid, note)
		s.store.Release(guess)
		s.releaseModels()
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
	defer s.releaseModels()
	if err := s.pullModels(ctx, note); err != nil {
		return nil, err
	}
	s.noteNetwork(note)
	return asProc(s.launchImage(ctx, im, false))
}

// guess returns the cached image that the reference last resolved to, or nil. It never
// guesses for a task with volumes, which could be filled from the wrong image. With an image,
// it also pins the task's models, which must all be cached.
func (s *imageStart) guess() *image.Image {
	ref, err := imageRef(s.req)
	if err != nil || len(s.req.Volumes) > 0 || s.r.checkImage(s.req) != nil {
		return nil
	}
	if !s.holdCachedModels() {
		return nil
	}
	im := s.store.Latest(ref)
	if im == nil {
		s.releaseModels()
	}
	return im
}

// launchGuess launches the guessed image while it asks the registry for the right one, and
// relaunches if they differ. The lookup's timeout starts when paid is closed; a failed lookup
// withdraws the launch. It returns image.ErrNotCached if the right image must be downloaded.
func (s *imageStart) launchGuess(ctx context.Context, guess *image.Image, paid <-chan struct{}, note func(string)) (Proc, error) {
	var im *image.Image
	var pullErr error
	resolved := make(chan struct{})
	go func() {
		defer close(resolved)
		resolveCtx, cancel := timeoutAfterPaid(ctx, paid, timeoutOf(s.req))
		defer cancel()
		im, pullErr = pull(resolveCtx, s.store, s.req, true, note)
	}()
	p, err := s.launchImage(ctx, guess, true)
	<-resolved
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
	return asProc(s.launchImage(ctx, im, false))
}

// timeoutAfterPaid returns a context for a pull, whose timeout starts when paid is closed.
func timeoutAfterPaid(ctx context.Context, paid <-chan struct{}, timeout time.Duration) (context.Context, func()) {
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

// launchImage launches the task's shim with a container of im. On failure it unmounts the
// root.
func (s *imageStart) launchImage(ctx context.Context, im *image.Image, guessed bool) (*process, error) {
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

// prepare applies the image's settings to t, and sets up its root and mounts.
func (s *imageStart) prepare(ctx context.Context, im *image.Image, t *oci.Task, guessed bool) error {
	mapIDs, err := s.r.givesIDs(s.runtime) // the runtime may have been chosen while there was no cache
	if err != nil {
		return err
	}
	if err := checkCUDA(s.req, im.Config.Env); err != nil {
		return fmt.Errorf("image %q: %w", s.req.Image, err)
	}
	fromImage(t, s.req, &im.Config)
	if len(s.models) > 0 {
		setModelVariables(t.Env, s.req.Models[0].TaskPath, s.models[0].Paths())
	}
	if len(t.Args) == 0 {
		return fmt.Errorf("command: must not be empty: image %q has no command of its own", s.req.Image)
	}
	if _, err := ParseSignal(im.Config.StopSignal); err != nil {
		return fmt.Errorf("image %q: its stop signal %w", s.req.Image, err)
	}
	if err := writeImageFile(s.dir, imageFile{ID: im.ID, StopSignal: im.Config.StopSignal, Guessed: guessed}); err != nil {
		return err
	}
	s.r.mountInit(t)
	if s.req.Init {
		t.Args = append([]string{initPath}, t.Args...)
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
	if err := s.r.makeRoot(ctx, s.store, im, s.models, s.id, s.req, t, mapIDs); err != nil {
		return err
	}
	if t.NetworkPath != "" && s.req.Sysctls["net.ipv4.ip_unprivileged_port_start"] == "" {
		// Let every user bind every port, as Docker does. With a user namespace, even the task's root couldn't otherwise.
		return openLowPorts(t.NetworkPath)
	}
	if !mapIDs {
		return nil
	}
	return checkSomaxconn(ctx, t)
}

// noteNetwork tells the customer if the task has no network although the job didn't ask for
// that.
func (s *imageStart) noteNetwork(note func(string)) {
	switch {
	case !s.task.NetworkNone || s.req.NetworkNone:
	case len(s.req.Reach) > 0:
		note("The task reaches its private names. It has no other network: a group's of mode \"bridge\" has one")
	case s.req.Service != nil:
		note(hostapi.EventServiceOnly.Text(". It has no other network: a group's of mode \"bridge\" has one"))
	default:
		note("The task has no network: this host doesn't share its own. A group's network of mode \"bridge\" has one")
	}
}

// withdraw removes a container whose image was guessed wrong, even if ctx is cancelled.
func (r *Runner) withdraw(ctx context.Context, id string, p *shim.Proc) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), withdrawWait)
	defer cancel()
	if err := p.Withdraw(ctx); err != nil {
		return err
	}
	return r.unmount(id)
}

// withdrawGuess removes a container whose guessed image was never confirmed, because hostd
// was killed first. It then returns shim.ErrNotLaunched.
func (r *Runner) withdrawGuess(dir string, p *shim.Proc) error {
	if f, err := readImageFile(dir); err != nil || !f.Guessed {
		return nil // it has no image, or the right one
	}
	if err := r.withdraw(context.Background(), filepath.Base(dir), p); err != nil {
		return err
	}
	return fmt.Errorf("the registry hadn't said yet what its image is: %w", shim.ErrNotLaunched)
}
