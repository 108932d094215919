package cashiertorture

import (
	"bytes"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/cashier/daemon"
)

var quiet = log.New(io.Discard, "", 0)

// killer ends the cashier's process with SIGKILL.
type killer struct {
	mu      sync.Mutex
	process *os.Process
	passed  map[string]int // how often each step has come; nil: steps are harmless
	kills   int
}

// kill ends the process, and runs meanwhile before the next one starts.
func (k *killer) kill(meanwhile ...func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.process != nil && k.process.Kill() == nil {
		k.process, k.kills = nil, k.kills+1
	}
	for _, fn := range meanwhile {
		fn()
	}
}

// arm switches killing at steps on or off, and returns the steps so far.
func (k *killer) arm(on bool) (steps []string, kills int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if steps, k.passed = slices.Sorted(maps.Keys(k.passed)), nil; on {
		k.passed = map[string]int{}
	}
	return steps, k.kills
}

// step kills the cashier the 1st, 2nd, 4th, 8th… time that it comes, so that the work still ends. A small run
// stops at the 2nd.
func (k *killer) step(name string) {
	k.mu.Lock()
	n, armed := k.passed[name]+1, k.passed != nil
	if armed {
		k.passed[name] = n
	}
	k.mu.Unlock()
	if armed && n&(n-1) == 0 && (n <= 2 || *payments >= 100) {
		k.kill()
		panic(http.ErrAbortHandler)
	}
}

// steps makes two steps of each call.
func (k *killer) steps(next http.Handler, name func(r *http.Request, body []byte) string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		call, answer := name(r, body), httptest.NewRecorder()
		k.step("before " + call)
		next.ServeHTTP(answer, r)
		k.step("after " + call)
		maps.Copy(w.Header(), answer.Header())
		w.WriteHeader(answer.Code)
		_, _ = answer.Body.WriteTo(w)
	}
}

// runCashier keeps a cashier running until the test ends.
func (w *world) runCashier(providers string) {
	w.write("cashier.hcl", fmt.Sprintf(`
		data_dir = "cashier"
		servers = [%q]
		ca_file = %q
		token_file = "till.token"
		ssh_key_file = "till.key"
		interval = "100ms"
		listen = %q
		url = "https://%[3]s"
		cert_file = %q
		key_file = %q
	`, w.serverProxy(), w.ca.CertFile, w.pageAddr, w.cert.CertFile, w.cert.KeyFile)+providers)
	w.cashier(0, "--check", "is valid")
	log := must(os.Create(w.path("cashier.log")))
	var running sync.WaitGroup
	running.Go(func() {
		for w.runOnce(log) {
			time.Sleep(10 * time.Millisecond)
		}
	})
	w.Cleanup(func() {
		w.kill()
		running.Wait()
		check(log.Close())
	})
	w.status()
}

func (w *world) runOnce(log *os.File) (again bool) {
	cmd := w.command(program, "cashier", "-config", "cashier.hcl")
	cmd.Stderr = log
	w.mu.Lock()
	if w.Context().Err() == nil {
		check(cmd.Start())
	}
	w.process = cmd.Process
	w.mu.Unlock()
	if err := cmd.Wait(); cmd.Process != nil && fmt.Sprint(err) != "signal: killed" {
		w.Errorf("the cashier has ended by itself: %v", err)
		return false
	}
	return cmd.Process != nil
}

func (w *world) cashier(exit int, line string, says ...string) string {
	w.Helper()
	return w.as("ann", exit, "cashier "+line+" --config cashier.hcl", says...)
}

func (w *world) status() (s cashier.Status) {
	w.until("the cashier answers", func() bool {
		var err error
		s, err = daemon.Status.Call(w.Context(), &daemon.Config{DataDir: w.path("cashier")}, struct{}{})
		return err == nil
	})
	return s
}

// noted waits for an open item with a note, and returns its ID.
func (w *world) noted(note string) (id string) {
	w.Helper()
	w.until("an item says "+note, func() bool {
		return slices.ContainsFunc(w.status().Items, func(l cashier.Line) bool { id = l.ID; return strings.Contains(l.Note, note) })
	})
	return id
}

func (w *world) awaitTrouble(text string) {
	w.Helper()
	w.until("the trouble is "+text, func() bool { return strings.Contains(w.status().Providers[0].Trouble, text) })
}

func (w *world) loggedOnce(text string) {
	w.Helper()
	n := 0
	for line := range strings.Lines(w.read("cashier.log")) {
		if strings.Contains(line, "WARN") && strings.Contains(line, text) {
			n++
		}
	}
	if n != 1 {
		w.Errorf("%q is in %d warnings", text, n)
	}
}

// reconfigure restarts the cashier with a text of its configuration replaced.
func (w *world) reconfigure(old, with string) {
	w.kill(func() { w.write("cashier.hcl", strings.Replace(w.read("cashier.hcl"), old, with, 1)) })
	w.status()
}

func (w *world) loseStore() {
	w.kill(func() { check(os.Remove(w.path("cashier/cashier.db"))) })
}

// fetch repeats a request until a cashier lives long enough to answer it.
func (w *world) fetch(method, url string, header http.Header, body []byte) (resp *http.Response, text string) {
	w.until(url+" answers", func() bool {
		req, err := http.NewRequest(method, url, bytes.NewReader(body))
		check(err)
		maps.Copy(req.Header, header)
		if resp, err = w.web.Do(req); err != nil {
			return false
		}
		got, err := io.ReadAll(resp.Body)
		text = string(got)
		return resp.Body.Close() == nil && err == nil && resp.StatusCode < http.StatusInternalServerError
	})
	return resp, text
}
