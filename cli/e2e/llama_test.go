package e2e

import (
	"bytes"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/internal/model/hubtest"
)

const openAIClient = `
import sys, openai
def chat(key):
    client = openai.OpenAI(base_url="http://" + sys.argv[1] + "/v1", api_key=key, default_headers={"Host": "llm.acme.localhost"})
    return list(client.chat.completions.create(model="tiny", messages=[{"role": "user", "content": "one"}], max_tokens=8, stream=True))
print("words:", sum(1 for chunk in chat(sys.argv[2]) if chunk.choices and chunk.choices[0].delta.content))
try:
    chat("jk-wrong")
except openai.AuthenticationError:
    print("refused")
`

// TestLlamaCpp runs jobs/model.nomad.hcl with the real server and client.
func TestLlamaCpp(t *testing.T) {
	skipIfShort(t)
	bin, err := filepath.Abs("../../build/llama/bin")
	succeed(t, err)
	server, python := filepath.Join(bin, "llama-server"), filepath.Join(bin, "python3")
	if !exists(server) {
		t.Skip("needs llama.cpp: tools/install-test-needs.sh")
	}
	besideOthers(t)
	u := newModelUser(t, devcluster.TwoHosts()[:1])
	file := filepath.Join(u.dir, "tiny.gguf")
	_, err = outcomeIs(exec.Command(python, "testdata/tinymodel.py", file), 0, "")
	weights, readErr := os.ReadFile(file)
	succeed(t, err, readErr)
	commit := u.hub.Push("org/tiny", hubtest.Repo{Files: map[string]hubtest.Content{"tiny.gguf": bytes.NewReader(weights)}})
	key := u.newKey("python")

	deploy := exec.Command(u.f.programs.Nomad, "job", "run", "-var", "model=hf://org/tiny@"+commit, "-var", "hub="+u.hub.URL,
		"-var", "image="+u.imageOfProgram(server), "../../jobs/model.nomad.hcl")
	deploy.Env = append(slices.Clone(u.f.cluster.Env()), "NOMAD_ADDR="+u.f.cluster.NomadURL(), "NOMAD_TOKEN="+u.f.cluster.NomadToken, "NOMAD_CACERT=")
	_, err = outcomeIs(deploy, 0, "")
	succeed(t, err)
	_, err = outcomeIs(exec.Command(python, "-c", openAIClient, u.f.cluster.Gateway.Addr, key), 0, "words: [2-8]\nrefused")
	succeed(t, err)
}

// imageOfProgram pushes an image with a dynamically linked program, its libraries, and ggml's backends beside it.
func (u *modelUser) imageOfProgram(program string) string {
	backends, _ := filepath.Glob(filepath.Dir(program) + "/libggml-cpu*.so")
	files := map[string]string{"server": program}
	for _, backend := range backends {
		files[filepath.Base(backend)] = backend
	}
	libraries, err := exec.Command("ldd", slices.Collect(maps.Values(files))...).Output()
	succeed(u.T, err)
	loader := ""
	for _, m := range regexp.MustCompile(`(?m)^\t(?:(\S+) => )?(/\S+)`).FindAllStringSubmatch(string(libraries), -1) {
		if m[1] == "" {
			loader = filepath.Base(m[2])
			m[1] = loader
		}
		files[filepath.Base(m[1])] = m[2]
	}
	ref, err := name.ParseReference(u.f.pushImageOf(u.T, "llama:1", nil, files))
	succeed(u.T, err)
	img, err := remote.Image(ref)
	succeed(u.T, err)
	// Small batches keep llama.cpp from BLAS, which loads libraries that ldd doesn't list.
	entrypoint := []string{"/bin/" + loader, "--library-path", "/bin", "/bin/server", "--threads", "1", "--ubatch-size", "16"}
	img, err = mutate.Config(img, v1.Config{Entrypoint: entrypoint, WorkingDir: "/bin"})
	succeed(u.T, err, remote.Write(ref, img))
	return ref.String()
}
