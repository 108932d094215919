package e2e

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
)

var (
	chromium    = flag.String("chromium", "", "the `program` of Chromium; default: as PATH has it")
	screenshots = flag.String("screenshots", "", "keep pictures of the dashboard's pages in this `directory`")
)

// needChromium returns Chromium's program, or skips the test. A browser takes both cores, so its
// tests run alone.
func needChromium(t *testing.T) string {
	t.Helper()
	names := []string{"chromium", "chromium-browser", "google-chrome"}
	if *chromium != "" {
		names = []string{*chromium}
	}
	for _, name := range names {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	t.Skip("needs Chromium: apt-get install chromium, or -args -chromium PROGRAM")
	return ""
}

// needAxe returns the script of axe-core, which checks accessibility, or skips the test.
func needAxe(t *testing.T) string {
	t.Helper()
	script, err := os.ReadFile(filepath.Join("..", "..", "build", "axe.min.js"))
	if err != nil {
		t.Skip("needs axe-core: make build/axe.min.js")
	}
	return string(script)
}

// startChromium runs a browser until the test ends. It trusts the certificate in certFile, and
// resolves no names but by the given rules.
func startChromium(t *testing.T, certFile string, resolverRules ...string) context.Context {
	t.Helper()
	text, err := os.ReadFile(certFile)
	succeed(t, err)
	block, _ := pem.Decode(text)
	cert, err := x509.ParseCertificate(block.Bytes)
	succeed(t, err)
	key := sha256.Sum256(cert.RawSubjectPublicKeyInfo)
	home, err := os.MkdirTemp("", "joule-chromium-")
	succeed(t, err)
	self, err := os.Executable()
	succeed(t, err)
	ctx, kill := chromedp.NewExecAllocator(context.WithoutCancel(t.Context()), append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath(self), chromedp.Env(launchVariable+"="+needChromium(t), "HOME="+home, "TMPDIR="+home), chromedp.UserDataDir(home), chromedp.DisableGPU,
		chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true),
		chromedp.Flag("host-resolver-rules", strings.Join(append(resolverRules, "MAP * ~NOTFOUND", "EXCLUDE 127.0.0.1"), ", ")),
		chromedp.Flag("ignore-certificate-errors-spki-list", base64.StdEncoding.EncodeToString(key[:])))...)
	ctx, closeTab := chromedp.NewContext(ctx)
	t.Cleanup(func() {
		closeTab()
		kill()
		// Its helper processes still write for a moment.
		eventually(t, time.Minute, "removal of the browser's files", func() error { return os.RemoveAll(home) })
	})
	succeed(t, chromedp.Do(ctx))
	return ctx
}

// tab is a browser's tab on one site.
type tab struct {
	*testing.T
	ctx       context.Context
	site, axe string

	mu      sync.Mutex
	console []string // since the last check
}

func newTab(ctx context.Context, t *testing.T, site string) *tab {
	b := &tab{T: t, ctx: ctx, site: site, axe: needAxe(t)}
	messages := chromedp.Console(ctx)
	go func() {
		for m, err := range messages {
			b.mu.Lock()
			if err == nil && m.Type != "debug" {
				b.console = append(b.console, m.String())
			}
			b.mu.Unlock()
		}
	}()
	return b
}

// takeConsole returns the console's messages, and forgets them.
func (b *tab) takeConsole() (messages []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	messages, b.console = b.console, nil
	return messages
}

func inTab[T any](b *tab, action chromedp.Action[T]) T {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, time.Minute)
	defer cancel()
	result, err := chromedp.Run(ctx, action)
	succeed(b.T, err)
	return result
}

// navigate runs steps that lead to another page, and waits until that has loaded.
func (b *tab) navigate(steps ...chromedp.Action[chromedp.Void]) {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, time.Minute)
	defer cancel()
	_, err := chromedp.RunResponse(ctx, steps...)
	succeed(b.T, err)
}

func (b *tab) open(path string) {
	b.Helper()
	b.navigate(chromedp.Navigate(b.site + path))
}

// press puts the focus on an element, and types keys that lead to another page.
func (b *tab) press(selector, keys string) {
	b.Helper()
	b.shows(selector, "")
	inTab(b, chromedp.Evaluate[bool](fmt.Sprintf("document.querySelector(%q).focus(), true", selector)))
	b.navigate(chromedp.KeyEvent(keys))
}

// awaitText waits until an element's text is accepted, and returns it.
func (b *tab) awaitText(selector, what string, accept func(string) bool) (text string) {
	b.Helper()
	eventually(b.T, time.Minute, what+" in "+selector, func() (err error) {
		if text, err = chromedp.Run(b.ctx, chromedp.Evaluate[string](fmt.Sprintf("document.querySelector(%q).innerText", selector))); err != nil || !accept(text) {
			page, _ := chromedp.Run(b.ctx, chromedp.Evaluate[string]("document.body.innerText"))
			return fmt.Errorf("the page says:\n%s", page)
		}
		return nil
	})
	return text
}

func (b *tab) shows(selector, pattern string) string {
	b.Helper()
	return b.awaitText(selector, pattern, regexp.MustCompile("(?s)"+pattern).MatchString)
}

// changes waits until an element's text is another, without loading the page again.
func (b *tab) changes(selector string) {
	b.Helper()
	before := b.shows(selector, "")
	b.awaitText(selector, "change", func(now string) bool { return now != before })
}

const axeFindings = `axe.run({preload: false, resultTypes: ["violations"]}).then(r =>
	r.violations.flatMap(v => v.nodes.map(n => v.id + ": " + n.html + ": " + n.failureSummary)))`

// check tests the page on a dark phone and a light desktop: nothing is too wide, axe-core finds
// nothing, and the console is empty.
func (b *tab) check(name string) {
	b.Helper()
	if inTab(b, chromedp.Evaluate[bool]("'htmx' in window")) {
		b.shows("#freshness", "^live$")
	}
	// axe-core must see one state of the page, so updates are dropped while it looks.
	inTab(b, chromedp.Evaluate[bool](b.axe+`;window.hold = e => { e.detail.message.event ||= "held" }; addEventListener("htmx:sse:before:message", hold); true`))
	for _, screen := range []struct {
		width  int64
		scheme string
	}{{360, "dark"}, {1440, "light"}} {
		inTab(b, chromedp.EmulateViewport(screen.width, 640))
		_, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: screen.scheme}}})
		succeed(b.T, err)
		if width := inTab(b, chromedp.Evaluate[int64]("document.documentElement.scrollWidth")); width > screen.width {
			b.Errorf("%s is %d px wide on a screen of %d", name, width, screen.width)
		}
		for _, finding := range inTab(b, chromedp.Evaluate[[]string](axeFindings, chromedp.EvalAwaitPromise)) {
			b.Errorf("%s at %d px: %s", name, screen.width, finding)
		}
		b.keep(fmt.Sprintf("%s-%d.png", name, screen.width), chromedp.FullScreenshot(100))
	}
	inTab(b, chromedp.Evaluate[bool](`removeEventListener("htmx:sse:before:message", hold); true`))
	for _, message := range b.takeConsole() {
		b.Errorf("%s: the console says %s", name, message)
	}
}

// checkPrint tests that paper gets the page without its navigation and buttons.
func (b *tab) checkPrint(name string) {
	b.Helper()
	b.shows("[data-print]:not([hidden])", "Print")
	_, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Media: "print"})
	succeed(b.T, err)
	if text := b.shows("body", "Total"); strings.Contains(text, "Overview") || strings.Contains(text, "Print") {
		b.Errorf("%s on paper:\n%s", name, text)
	}
	b.keep(name+".pdf", chromedp.PrintToPDF())
	_, err = chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{})
	succeed(b.T, err)
}

// keep saves a picture, if -screenshots asks for them.
func (b *tab) keep(file string, picture chromedp.Action[[]byte]) {
	b.Helper()
	if *screenshots != "" {
		succeed(b.T, os.WriteFile(filepath.Join(*screenshots, file), inTab(b, picture), 0o644))
	}
}
