// Package join makes a machine with systemd a supplier's host, and undoes that.
//
// Both walk one list of steps. A step changes only what differs, so either can be run again after
// a failure.
package join

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/joulecloud/joule/driver/hostcall"
	"github.com/joulecloud/joule/driver/hostd"
	"github.com/joulecloud/joule/driver/internal/nomadclient"
	"github.com/joulecloud/joule/driver/join/invitation"
	"github.com/joulecloud/joule/driver/machine"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// ConfigFile is the hostd.hcl that the package's units use.
const ConfigFile = "/etc/joule/hostd.hcl"

// Options are a person's answers.
type Options struct {
	Invitation *invitation.Invitation // nil: the machine has joined before
	Name       string                 // "": the machine's, with a suffix if that is taken
	// Offer returns the first prices. It is called only on a machine that hasn't joined.
	Offer func() (*joulev1.SetOfferRequest, error)
	// ReplaceNomad returns an error unless a Nomad agent with another configuration may be taken over.
	// After an error, Join runs a second client beside that agent if it can.
	ReplaceNomad func() error
	Deadline     time.Duration // of Leave: for running tasks to end
	Force        bool          // of Leave: don't tell the cluster
	Say          func(format string, args ...any)
	DataDir      string // on a second disk; "": keep the current disk
	// AllowPrivate decides about the invitation's private addresses, which Say has listed. Nil refuses them.
	AllowPrivate func() bool
}

// setup is one run of Join or Leave.
type setup struct {
	Options
	cluster *hostcall.Caller
	host    *joulev1.JoinedHost
	cfg     hostd.Config
	disk    string // the directory for images and tasks' files; "": there is no second disk
	nomad   *joulev1.NomadClient
	client  nomadclient.Client
}

// step brings one part of the machine into shape, and takes that back. undo may be nil.
type step struct {
	apply, undo func(*setup, context.Context) error
}

var steps = []step{
	{apply: (*setup).checkPrograms},
	{apply: (*setup).chooseClient},
	{apply: (*setup).chooseDisk},
	{apply: (*setup).examineMachine},
	{(*setup).enroll, (*setup).forgetCluster},
	{(*setup).useDisk, (*setup).leaveDisk},
	{(*setup).keepProxy, (*setup).removeProxy},
	{(*setup).writeTestImage, (*setup).removeImages},
	{(*setup).describeGPUs, (*setup).removeGPUSpec},
	{apply: (*setup).chooseNomadRoute},
	{apply: (*setup).writeSecondUnit},
	{(*setup).startHostd, (*setup).stopHostd},
	{(*setup).startNomad, (*setup).removeNomad},
	{(*setup).awaitReady, (*setup).drainAndRetire},
	{apply: (*setup).runTestTask},
}

// Join makes the machine a host, and returns how it stands.
func Join(ctx context.Context, o Options) (*joulev1.JoinedHost, error) {
	unlock, err := lockMachine()
	if err != nil {
		return nil, err
	}
	defer unlock()
	s := &setup{Options: o, client: nomadclient.Find("")}
	for _, step := range steps {
		if err := step.apply(s, ctx); err != nil {
			return s.host, err
		}
	}
	return s.host, nil
}

// Leave waits for the host's tasks to move away, retires it, and removes what Join has made.
func Leave(ctx context.Context, o Options) (*joulev1.JoinedHost, error) {
	unlock, err := lockMachine()
	if err != nil {
		return nil, err
	}
	defer unlock()
	s := &setup{Options: o, client: nomadclient.Find("")}
	if err := s.loadCluster(); errors.Is(err, ErrNotJoined) && s.cluster != nil {
		s.Force = true // an earlier run got as far as removing the key
	} else if err != nil {
		return nil, err
	}
	for _, step := range slices.Backward(steps) {
		if step.undo == nil {
			continue
		}
		if err := step.undo(s, ctx); err != nil {
			return s.host, err
		}
	}
	return s.host, nil
}

// lockMachine checks that the machine can be set up, and keeps a second run out.
func lockMachine() (unlock func(), _ error) {
	switch {
	case os.Geteuid() != 0:
		return nil, errors.New("this needs root: put sudo before the command")
	case !exists("/run/systemd/system"):
		return nil, errors.New("this machine doesn't run systemd: docs/guides/supplier/manual-install.md has the steps by hand")
	case !exists(ConfigFile):
		return nil, fmt.Errorf("%s is missing: install the package joule-host first", ConfigFile)
	}
	dir, err := os.Open(filepath.Dir(ConfigFile))
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(dir.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return nil, errors.Join(errors.New("another `joule join` or `joule leave` is running"), dir.Close())
	}
	return func() { _ = dir.Close() }, nil
}

// poll calls check until it reports done or the time is up, and rides out servers that are away.
// It returns false if the time ran out.
func poll(ctx context.Context, limit time.Duration, check func() (done bool, _ error)) (bool, error) {
	for end := time.Now().Add(limit); ctx.Err() == nil; machine.Sleep(ctx, time.Second) {
		done, err := check()
		if done && err == nil || err != nil && !hostcall.Temporary(err) || time.Now().After(end) {
			return done && err == nil, err
		}
	}
	return false, context.Cause(ctx)
}
