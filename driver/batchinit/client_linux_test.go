package batchinit

import (
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
)

func messageIf(isSent bool) chan struct{} {
	c := make(chan struct{}, 1)
	if isSent {
		c <- struct{}{}
	}
	return c
}

func TestNoCommandStartsWithoutItsInput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			isWanted, isSent, starts bool
			file                     string
		}{{false, false, true, InputLoadedFile}, {true, true, true, InputWantedFile}, {true, false, false, InputWantedFile}} {
			f := Files{TaskDir: t.TempDir()}
			err := f.awaitStart(Config{ClientHasInput: true}, &listener{wantInput: messageIf(c.isWanted), start: messageIf(c.isSent)})
			if (err == nil) != c.starts || !f.readJSON(c.file, new(bool)) {
				t.Errorf("%+v: got %v, or no file", c, err)
			}
		}
	})
}

func TestResultsCountAsFetchedOnlyOnTheClientsWord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct{ releases, hasFailed, want bool }{{true, false, true}, {true, true, false}, {false, false, false}} {
			f := Files{TaskDir: t.TempDir()}
			if got := f.awaitFetch(); got != "waiting" {
				t.Errorf("%+v: got %s before the client's word", c, got)
			}
			_ = f.awaitRelease(&listener{release: messageIf(c.releases), notFetched: messageIf(c.hasFailed)})
			if got := f.awaitFetch(); got != strconv.FormatBool(c.want) {
				t.Errorf("%+v: got %s", c, got)
			}
		}
	})
}

func TestATaskWhoseClientHasAllFilesNeedsNoHostd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			isFetched bool
			volumes   string
			waits     time.Duration
		}{{true, "", lastReportWait}, {false, "", hostIdleTimeout}, {true, "work:/work", hostIdleTimeout}} {
			f := Files{TaskDir: t.TempDir()}
			testkit.NoError(t, f.writeJSON(fetchedFile, c.isFetched))
			began := time.Now()
			isStored := f.awaitStored(Config{RescueVolume: "run.1:/out:results", Volumes: c.volumes}, &listener{})
			if time.Since(began) != c.waits || isStored != (c.waits == lastReportWait) {
				t.Errorf("%+v: got %t after %v", c, isStored, time.Since(began))
			}
		}
	})
}

func TestR3_AResumableTaskLogsNoLoss(t *testing.T) {
	for messages, want := range map[string]string{Failed: "incomplete", Resumable + "\n" + Failed: "all its files are saved"} {
		pipe := t.TempDir() + "/control"
		control := testkit.Must(listen(pipe, nil))
		testkit.WriteFile(t, pipe, messages+"\n")
		<-control.failed
		if got := control.notStoredError(0).Error(); !strings.Contains(got, want) {
			t.Errorf("after %q: got %q", messages, got)
		}
	}
}

func TestR4_ATaskThatNeedsNoFilesStartsWithoutItsClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct{ startsAlone, wantsInput, starts bool }{{true, false, true}, {true, true, false}, {false, false, false}} {
			f := Files{TaskDir: t.TempDir()}
			err := f.awaitStart(Config{AwaitStart: true, StartsAlone: c.startsAlone}, &listener{wantInput: messageIf(c.wantsInput)})
			if (err == nil) != c.starts || f.readJSON(NoClientFile, new(bool)) == c.starts {
				t.Errorf("%+v: got %v", c, err)
			}
		}
	})
}

func TestR3_TheHostLearnsThatAClientLacksTheLastCheckpoint(t *testing.T) {
	for isFetched, want := range map[bool]string{true: "torn", false: "false"} {
		f := Files{TaskDir: t.TempDir()}
		testkit.NoError(t, f.writeJSON(endingFile, ending{Torn: "killed"}), f.writeJSON(fetchedFile, isFetched))
		if got := f.awaitFetch(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
