package batchinit

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"
)

// The init's waits for an attached `joule run`.

const (
	// fetchedFile appears when the client is done or gone, and says whether it has the results.
	fetchedFile = ".joule-fetched"
	// awaitFetchMax is how long one request waits for that file. A stopped task may have only 5 s in all.
	awaitFetchMax = 2 * time.Second
	// startAloneAfter gives a client that can't reach its task time to stop it.
	startAloneAfter = 30 * time.Second
	// lastReportWait is how long a task whose client has all its files waits for hostd to tell the run's record.
	lastReportWait = 10 * time.Second
)

// awaitStart waits for the client's files, if the task needs any. hostd has loaded its part by now.
func (f Files) awaitStart(c Config, control *listener) error {
	wantsInput := len(control.wantInput) > 0
	if c.ClientHasInput {
		name := InputLoadedFile
		if wantsInput {
			name = InputWantedFile
		}
		if err := f.writeJSON(name, true); err != nil {
			return err
		}
	}
	if c.StartsAlone && !wantsInput {
		control.await(control.start, startAloneAfter)
		return nil
	}
	if !c.AwaitStart && !wantsInput {
		return nil
	}
	_ = f.writeJSON(NoClientFile, true) // without it, the run ends instead of waiting for its client
	if !control.await(control.start, idleTimeout) {
		return fmt.Errorf("joule run sent nothing for %v: the command was not started", idleTimeout)
	}
	return os.RemoveAll(filepath.Join(f.TaskDir, NoClientFile))
}

// awaitRelease waits while the client fetches the results, and records the outcome for awaitFetch.
func (f Files) awaitRelease(control *listener) error {
	if !control.await(control.release, idleTimeout) {
		return errors.Join(fmt.Errorf("joule run fetched nothing for %v", idleTimeout), f.writeJSON(fetchedFile, false))
	}
	return f.writeJSON(fetchedFile, len(control.notFetched) == 0)
}

// awaitFetch answers the request of that name.
func (f Files) awaitFetch() string {
	poll := time.NewTicker(50 * time.Millisecond)
	defer poll.Stop()
	began := time.Now()
	var isFetched bool
	for !f.readJSON(fetchedFile, &isFetched) {
		if time.Since(began) >= awaitFetchMax {
			return "waiting"
		}
		<-poll.C
	}
	if isFetched && f.whyTorn() != "" {
		return "torn"
	}
	return strconv.FormatBool(isFetched)
}

// awaitStored waits for hostd, and reports whether all files are stored. If the client has them all, the task doesn't
// depend on hostd, which may be down or of release 0.6.
func (f Files) awaitStored(c Config, control *listener) bool {
	var isFetched bool
	f.readJSON(fetchedFile, &isFetched)
	c.RescueVolume = ""
	if !isFetched || c.StoresInBucket() {
		return control.awaitHost(control.stored)
	}
	control.await(control.stored, lastReportWait)
	return true
}
