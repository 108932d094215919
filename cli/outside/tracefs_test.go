package outside

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/tools/testneeds"
)

const observerVariable = "JOULE_TEST_OBSERVER"

// With observerVariable, the test binary is an observer that prints its instance's name and waits.
func TestMain(m *testing.M) {
	if os.Getenv(observerVariable) == "" {
		testneeds.Isolate()
		os.Exit(m.Run())
	}
	o := testkit.Must(Start())
	fmt.Println(filepath.Base(o.instance))
	testkit.Must(io.ReadAll(os.Stdin))
	if err := o.Stop(); err != nil {
		panic(err)
	}
}

func TestWhatAKilledObserverLeftIsRemoved(t *testing.T) {
	testneeds.Root(t)
	living, err := Start()
	if err != nil {
		t.Skipf("needs tracefs: %v", err)
	}
	t.Cleanup(func() { testkit.NoError(t, living.Stop()) })

	tmp := t.TempDir()
	killed := exec.Command(testkit.Must(os.Executable()))
	killed.Env = append(os.Environ(), observerVariable+"=1", "TMPDIR="+tmp)
	killed.Stderr = os.Stderr
	testkit.Must(killed.StdinPipe())
	out := testkit.Must(killed.StdoutPipe())
	testkit.NoError(t, killed.Start())
	name, err := bufio.NewReader(out).ReadString('\n')
	testkit.NoError(t, err, killed.Process.Kill())
	_ = killed.Wait() // it reports the signal

	if left := testkit.Must(os.ReadDir(tmp)); len(left) > 0 {
		t.Errorf("the killed observer left %v", left)
	}
	next := testkit.Must(Start())
	testkit.NoError(t, next.Stop())
	abandoned := filepath.Join(filepath.Dir(living.instance), strings.TrimSpace(name))
	if _, err := os.Stat(abandoned); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the killed observer's instance is still there: %v", err)
	}
	if _, err := os.Stat(living.instance); err != nil {
		t.Errorf("the living observer's instance is gone: %v", err)
	}
}

func TestObserversThatStartAtOnceKeepTheirInstances(t *testing.T) {
	testneeds.Root(t)
	tracefs, err := openTracefs()
	if err != nil {
		t.Skipf("needs tracefs: %v", err)
	}
	t.Cleanup(func() { testkit.NoError(t, tracefs.Close()) })
	foreign := testkit.Must(os.MkdirTemp(fmt.Sprintf("/proc/self/fd/%d/instances", tracefs.Fd()), "another-program"))
	var observers sync.WaitGroup
	for range 4 {
		observers.Go(func() {
			o, err := Start()
			if err == nil {
				err = o.Stop()
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	observers.Wait()
	if err := os.Remove(foreign); err != nil {
		t.Errorf("another program's instance: %v", err)
	}
}
