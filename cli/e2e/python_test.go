package e2e

import (
	"archive/zip"
	"bufio"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/joulecloud/joule/cli/devcluster"
)

var pythonBench = flag.Bool("python-bench", false, "have TestPython measure the library, and map 10,000 inputs")

// pythonRoot copies Debian's Python into the directory root, with the client's pip, compiled.
const pythonRoot = `
stdlib=$(/usr/bin/python3 -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')
libraries=$(ldd /usr/bin/python3 $stdlib/lib-dynload/*.so | grep -oP '\s\K/\S+' | sort -u)
mkdir -p root/tmp root/usr/lib/python3/dist-packages
chmod 1777 root/tmp
tar -ch --exclude 'config-*' --exclude test --exclude lib2to3 /usr/bin/python3 $stdlib $libraries | tar -x -C root
cp -r "$CLIENT"/lib/python3.*[0-9][0-9]/site-packages/pip root/usr/lib/python3/dist-packages
find root/usr/lib/python3 -name __pycache__ -prune -exec rm -r {} +
/usr/bin/python3 -m compileall -q root/usr/lib/python3
tar -c -C root . | gzip -1 >layer.tar.gz
`

// tinyModel holds the example's last input until the test releases it, so that the map can't end before a host fails.
const tinyModel = `import os, time
LOADED_AT = time.time()
def encode(text):
    if text == "the last text":
        open("/local/held", "w").close()
        while os.path.exists("/local/held"):
            time.sleep(0.05)
    return [ord(c) / 256 for c in text]
`

// pythonClient returns the directories of the checkout and of the Python that runs the library.
func pythonClient(t *testing.T) (root, client string) {
	skipIfShort(t)
	root, err := filepath.Abs("../..")
	succeed(t, err)
	client = filepath.Join(root, "build/python")
	if !exists(client+"/bin/ipython") || !exists("/usr/bin/python3") {
		t.Skip("needs two Pythons: tools/install-test-needs.sh")
	}
	return root, client
}

func pythonHosts() (hosts []devcluster.HostSpec) {
	for _, host := range []string{"ant", "bee", "cod", "doe"} {
		hosts = append(hosts, devcluster.HostSpec{Name: host, Supplier: host + "-farm", Class: "crowd"})
	}
	return hosts
}

// withBucket gives a cluster a bucket for volumes, until the test ends.
func withBucket(t *testing.T, cfg devcluster.Config) devcluster.Config {
	volumes, err := devcluster.ServeVolumes(t.TempDir())
	succeed(t, err)
	t.Cleanup(func() { _ = volumes.Close() })
	cfg.Reachable, cfg.ServerExtra = []string{volumes.Addr}, cfg.ServerExtra+volumes.Block
	return cfg
}

// newPythonUser starts a cluster, and installs the wheel into a fresh environment outside the checkout.
func newPythonUser(t *testing.T) *modelUser {
	root, client := pythonClient(t)
	besideOthers(t)
	f := ownCluster(t, withBucket(t, devcluster.Config{Hosts: pythonHosts(), GatewayDomain: "localhost", ServerExtra: loopbackWebhooks(t)}))
	u := &modelUser{customer: newCustomer(t, f)}
	u.env = append(u.env, "CLIENT="+client, "ROOT="+root, "XDG_CACHE_HOME="+u.dir)
	u.env = append(u.env, "IMAGE="+u.pushPython())
	u.bash(fmt.Sprintf(`"$CLIENT/bin/python" -m venv --system-site-packages --without-pip env
		wheel=$(env/bin/python "$ROOT/tools/wheel.py" 0.0.0 linux/%s %q .)
		env/bin/python -m pip install -q --no-index "$wheel"
		env/bin/joule version
		env/bin/joulecloud version
		cp -r "$ROOT/cli/python/tests" .`, runtime.GOARCH, u.f.programs.Joule))
	return u
}

// pytest names the failures in one line, which the summary of all tests shows. With CI set, pytest doesn't shorten them.
func (u *modelUser) pytest(args string) {
	u.Helper()
	out, err := u.bashCommand("CI=true env/bin/python -m pytest -q --durations 10 --basetemp pytest " + args).CombinedOutput()
	u.Logf("%s", out)
	if err != nil {
		u.Fatalf("pytest: %v: %q", err, regexp.MustCompile(`(?m)^(FAILED|ERROR) .*`).FindAll(out, -1))
	}
}

// pytestWithoutCluster runs tests of the library whose workers are processes of this machine.
func pytestWithoutCluster(t *testing.T, environment string, args ...string) {
	root, _ := pythonClient(t)
	takePlace(t)
	library, scratch := filepath.Join(root, "cli/python"), t.TempDir()
	args = append([]string{"-m", "pytest", "-q", "-p", "no:cacheprovider", "--basetemp", scratch + "/pytest"}, args...)
	cmd := exec.CommandContext(t.Context(), filepath.Join(root, "build", environment, "bin/python"), args...)
	cmd.Dir = library
	cmd.Env = append(os.Environ(), "PYTHONPATH="+library, "JOULE_PROGRAM="+programsOrSkip(t).Joule, "PYTHONDONTWRITEBYTECODE=1")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("pytest: %v:\n%s", err, out)
	}
}

func TestOrdinaryPrograms(t *testing.T) {
	pytestWithoutCluster(t, "python", "tests/test_ordinary.py")
}

func TestOldestPython(t *testing.T) {
	pytestWithoutCluster(t, "python-oldest", "tests", "--ignore", "tests/cluster", "--ignore", "tests/test_ordinary.py")
}

// TestTrainThenServe runs the programs of jobs/python, and cuts the power of the hosts that story.py names.
func TestTrainThenServe(t *testing.T) {
	u := newPythonUser(t)
	story, said := u.bashCommand(`cp "$ROOT"/jobs/python/*.py .; exec env/bin/python tests/cluster/story.py`), &saying{}
	story.Stderr = said
	answers, err := story.StdinPipe()
	succeed(t, err)
	out, err := story.StdoutPipe()
	succeed(t, err, story.Start())
	for lines := bufio.NewScanner(out); lines.Scan(); {
		t.Log(lines.Text())
		if host, isCut := strings.CutPrefix(lines.Text(), "power off "); isCut {
			succeed(t, u.host(host).PowerOff())
			_, err := fmt.Fprintln(answers)
			succeed(t, err)
		}
	}
	if err := story.Wait(); err != nil {
		t.Fatalf("%v:\n%s", err, said)
	}
	if !regexp.MustCompile(`of models, written by \w+-farm`).MatchString(said.String()) {
		t.Errorf("the deploy doesn't name the model's supplier:\n%s", said)
	}
}

func TestSpawnAndDeploy(t *testing.T) {
	u := newPythonUser(t)
	notified := u.addWebhook()
	u.pytest("tests/cluster/test_lasting.py")
	eventually(t, time.Minute, "webhook for a call whose name was used again at once", func() error {
		if !strings.Contains(notified.String(), "The run reused has ended") {
			return fmt.Errorf("got %s", notified)
		}
		return nil
	})
}

// TestPython uses the library as a customer would.
func TestPython(t *testing.T) {
	u, hosts := newPythonUser(t), pythonHosts()
	inputs := 1000
	if *pythonBench {
		inputs = 10_000
		t.Log(u.bash("env/bin/python tests/cluster/bench.py"))
	}
	u.pytest("tests --ignore tests/cluster/test_lasting.py --ignore tests/test_ordinary.py")

	example, said := u.bashCommand(fmt.Sprint("env/bin/python tests/cluster/embed.py ", inputs)), &saying{}
	example.Stdout, example.Stderr = said, said
	succeed(t, example.Start())
	heldFiles := func(host devcluster.HostSpec) []string {
		found, _ := filepath.Glob(filepath.Join(u.host(host.Name).DataDir(), "../nomad/alloc/*/*/local/held"))
		return found
	}
	eventually(t, 3*time.Minute, "worker with the last input", func() error {
		for _, host := range hosts {
			if len(heldFiles(host)) > 0 {
				succeed(t, u.host(host.Name).PowerOff())
				return nil
			}
		}
		return fmt.Errorf("the example says:\n%s", said)
	})
	ended := make(chan error, 1)
	go func() { ended <- example.Wait() }()
	eventually(t, 3*time.Minute, "end of the example", func() error {
		for _, host := range hosts {
			for _, file := range heldFiles(host) {
				succeed(t, os.RemoveAll(file))
			}
		}
		if len(ended) == 0 {
			return fmt.Errorf("it says:\n%s", said)
		}
		return nil
	})
	if err := <-ended; err != nil || !strings.Contains(said.String(), fmt.Sprint(inputs, " vectors")) {
		t.Errorf("the example: %v", err)
	}
	t.Log(said)
}

func (u *modelUser) bashCommand(script string) *exec.Cmd {
	cmd := exec.CommandContext(u.Context(), "bash", "-eo", "pipefail", "-c", script)
	cmd.Dir, cmd.Env = u.dir, u.env
	return cmd
}

func (u *modelUser) bash(script string) string {
	u.Helper()
	out, err := outcomeIs(u.bashCommand(script), 0, "")
	succeed(u.T, err)
	return out
}

// pushPython pushes an image with Python and pip, whose index is a directory with the package tinymodel.
func (u *modelUser) pushPython() string {
	const wheel = "tinymodel-1.0-py3-none-any.whl"
	page := filepath.Join(u.dir, "root/index/tinymodel")
	succeed(u.T, os.MkdirAll(page, 0o755))
	succeed(u.T, os.WriteFile(page+"/index.html", fmt.Appendf(nil, `<!DOCTYPE html><a href="%s">%[1]s</a>`, wheel), 0o644))
	writeZip(u.T, filepath.Join(page, wheel), map[string]string{
		"tinymodel.py":                     tinyModel,
		"tinymodel-1.0.dist-info/METADATA": "Metadata-Version: 2.1\nName: tinymodel\nVersion: 1.0\n",
		"tinymodel-1.0.dist-info/WHEEL":    "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
		"tinymodel-1.0.dist-info/RECORD":   "",
	})
	u.bash(pythonRoot)

	layer, err := tarball.LayerFromFile(filepath.Join(u.dir, "layer.tar.gz"))
	succeed(u.T, err)
	config := v1.Config{Env: []string{"PATH=/usr/bin", "PIP_INDEX_URL=file:///index"}}
	img, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: runtime.GOARCH, Config: config})
	succeed(u.T, err)
	img, err = mutate.AppendLayers(img, layer)
	succeed(u.T, err)
	ref, err := name.ParseReference(u.f.registry.Listener.Addr().String() + "/python:3")
	succeed(u.T, err)
	succeed(u.T, remote.Write(ref, img))
	return ref.String()
}

func writeZip(t *testing.T, path string, files map[string]string) {
	file, err := os.Create(path)
	succeed(t, err)
	archive := zip.NewWriter(file)
	for name, text := range files {
		w, err := archive.Create(name)
		succeed(t, err)
		_, err = io.WriteString(w, text)
		succeed(t, err)
	}
	succeed(t, archive.Close(), file.Close())
}
