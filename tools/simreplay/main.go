// Command simreplay runs `go test` with a Go runtime in which a seed decides every choice, so that
// the ledger's simulation (tools/sim) repeats exactly. `make sim` calls it.
//
//	simreplay DIR [arguments of go test]
//
// It writes a build overlay to DIR, and leaves the Go installation as it is. No released program is built this way.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

func main() {
	log.SetFlags(0)
	log.SetPrefix("simreplay: ")
	if len(os.Args) < 2 {
		log.Fatal("usage: simreplay DIR [arguments of go test]")
	}
	if err := run(os.Args[1], os.Args[2:]); err != nil {
		log.Fatal(err)
	}
}

func run(dir string, args []string) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	goroot, err := linkGoroot(dir)
	if err != nil {
		return err
	}
	overlay, err := writeOverlay(goroot, dir)
	if err != nil {
		return err
	}
	args = append([]string{"test", "-tags=simreplay", "-vet=off", "-overlay=" + overlay}, args...)
	test := exec.Command(filepath.Join(goroot, "bin", "go"), args...)
	test.Env = append(os.Environ(), "GOROOT="+goroot, "GOTOOLCHAIN=local")
	test.Stdout, test.Stderr = os.Stdout, os.Stderr
	return test.Run()
}

// linkGoroot gives the Go installation a name in dir. Go refuses overlays below its module cache,
// which is where it keeps a release that it has downloaded itself.
func linkGoroot(dir string) (string, error) {
	target, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return "", fmt.Errorf("go env GOROOT: %w", err)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	link := filepath.Join(dir, "goroot")
	if err := os.Remove(link); err != nil && !errors.Is(err, os.ErrNotExist) {
		return "", err
	}
	return link, os.Symlink(strings.TrimSpace(string(target)), link)
}

// writeOverlay writes the changed files of the runtime to dir, and returns the path of their list.
func writeOverlay(goroot, dir string) (string, error) {
	source := filepath.Join(goroot, "src", "runtime")
	files, err := patchRuntime(os.DirFS(source))
	if err != nil {
		return "", err
	}
	replace := map[string]string{}
	for name, text := range files {
		changed := filepath.Join(dir, name+".txt") // so that Go doesn't take dir for a package
		if err := os.WriteFile(changed, []byte(text), 0o644); err != nil {
			return "", err
		}
		replace[filepath.Join(source, name)] = changed
	}
	list, err := json.Marshal(struct{ Replace map[string]string }{replace})
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, list, 0o644)
}
