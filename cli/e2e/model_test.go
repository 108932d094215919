package e2e

import (
	"bufio"
	"flag"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/internal/model/hubtest"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

var demoModelMiB = flag.Int64("demo-model", 16, "MiB of weights with which TestDemoModel runs")

// modelUser is a customer with a model server's image, on a cluster that may download from a mock hub.
type modelUser struct {
	*customer
	hub   *hubtest.Hub
	llm   string
	shows bool // it prints its commands and their output
}

func newModelUser(t *testing.T, hosts []devcluster.HostSpec) *modelUser {
	hub := hubtest.New(t)
	f := ownCluster(t, devcluster.Config{Hosts: hosts, GatewayDomain: "localhost", Registries: hub.Hosts()})
	u := &modelUser{customer: newCustomer(t, f), hub: hub}
	u.env = append(u.env, "HF_ENDPOINT="+hub.URL, "HF_TOKEN=")
	u.llm = f.pushImageOf(t, "llm:1", []string{"/bin/llm"}, map[string]string{"llm": testProgram(t, "llm")})
	return u
}

func (u *modelUser) as(story func(*modelUser)) func(*testing.T) {
	return func(t *testing.T) {
		own, c := *u, *u.customer
		c.T, own.customer = t, &c
		story(&own)
	}
}

func (u *modelUser) say(format string, args ...any) {
	if u.shows {
		fmt.Printf(format+"\n", args...)
	}
}

// does runs a command that must succeed.
func (u *modelUser) does(pattern string, args ...string) string {
	u.Helper()
	u.say("\n$ joule %s", strings.Join(args, " "))
	out := u.types(0, pattern, args...)
	u.say("%s", strings.TrimSpace(out))
	return out
}

func (u *modelUser) setSecret(name, value string) {
	cmd := u.command("secret", "set", name)
	cmd.Stdin = strings.NewReader(value)
	succeed(u.T, cmd.Run())
}

func (u *modelUser) newKey(args ...string) string {
	return regexp.MustCompile(`jk-\w+`).FindString(u.does("jk-", append([]string{"key", "create"}, args...)...))
}

// call makes a request to an app. The caller closes the body.
func (u *modelUser) call(app, key, method, path, body string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(u.Context(), method, "http://"+u.f.cluster.Gateway.Addr+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Host, req.Close = app+".acme.localhost", true
	req.Header.Set("Authorization", "Bearer "+key)
	return (&http.Client{Timeout: 5 * time.Minute}).Do(req)
}

// soonAnswers waits until an app's status and body begin with want.
func (u *modelUser) soonAnswers(app, key, want string) {
	u.Helper()
	eventually(u.T, time.Minute, want, func() error {
		resp, err := u.call(app, key, http.MethodGet, "/", "")
		if err != nil {
			return err
		}
		defer func() { _ = resp.Body.Close() }()
		body, _ := io.ReadAll(resp.Body)
		if got := fmt.Sprint(resp.StatusCode, " ", string(body)); !strings.HasPrefix(got, want) {
			return fmt.Errorf("got %s", got)
		}
		return nil
	})
}

// chat streams a completion of so many tokens, and calls started at the first one.
func (u *modelUser) chat(app, key string, tokens int, started func()) {
	u.Helper()
	began := time.Now()
	resp, err := u.call(app, key, http.MethodPost, "/v1/chat/completions", fmt.Sprintf(`{"stream": true, "max_tokens": %d}`, tokens))
	succeed(u.T, err)
	defer func() { _ = resp.Body.Close() }()
	got, first := 0, time.Duration(0)
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		if strings.HasPrefix(lines.Text(), "data: {") {
			got++
		}
		if got == 1 && first == 0 {
			first = time.Since(began)
			started()
		}
	}
	if got != tokens {
		u.Fatalf("got %s and %d of %d tokens", resp.Status, got, tokens)
	}
	u.say("%d tokens from %s: the first after %.2f s, the last after %.2f s", got, resp.Header.Get("Joule-Instance"), first.Seconds(), time.Since(began).Seconds())
}

// pool waits until a job's members are in these states, the holders first.
func (u *modelUser) pool(job string, want ...string) (members []*joulev1.PoolMember) {
	u.Helper()
	eventually(u.T, 3*time.Minute, fmt.Sprint("members ", want), func() error {
		r, err := u.f.cluster.API.GetPool(u.Context(), &joulev1.GetPoolRequest{Job: job})
		members = r.GetMembers()
		if err == nil && !slices.EqualFunc(members, want, func(m *joulev1.PoolMember, state string) bool { return m.State == state }) {
			err = fmt.Errorf("they are %v", members)
		}
		return err
	})
	return members
}

func (u *modelUser) host(name string) *devcluster.Host {
	return u.f.cluster.Hosts[slices.IndexFunc(u.f.cluster.Hosts, func(h *devcluster.Host) bool { return h.Name == name })]
}

func TestModelServing(t *testing.T) {
	besideOthers(t)
	u := newModelUser(t, devcluster.TwoHosts())
	sideBySide(t, map[string]func(*testing.T){"an app": u.as(servesAModel), "runs": u.as(runsWithAModel), "maps": u.as(mapsInputs)})
}

func servesAModel(u *modelUser) {
	files := map[string]hubtest.Content{"w.safetensors": hubtest.Weights{Bytes: 1 << 20}, "config.json": strings.NewReader("{}"), "w.bin": hubtest.Weights{Bytes: 4096}}
	commit := u.hub.Push("org/gated", hubtest.Repo{Token: "hf_sesame", Files: files})
	u.setSecret("HF_TOKEN", "hf_sesame")
	u.types(3, "no such model", "deploy", u.llm, "--name", "chat", "--model", "hf://org/none")
	u.types(2, "--drain: must be", "deploy", u.llm, "--name", "chat", "--drain", "1h")
	u.does(commit+".*joule key create", "deploy", u.llm, "--name", "chat", "--model", "hf://org/gated", "--model-include", "*.safetensors,*.json",
		"--model-secret", "HF_TOKEN", "--concurrency", "4", "--idle", "90s", "--wait", "1m", "--require-key")
	u.soonAnswers("chat", "jk-guess", "401")
	key, elsewhere, slow := u.newKey("web", "--app", "chat"), u.newKey("shop", "--app", "shop"), u.newKey("slow", "--rate", "1")
	u.types(5, "exists", "key", "create", "web")
	u.types(4, "", "key", "list", "--customer", "rival")
	u.soonAnswers("chat", key, "200 1048578 bytes for web")
	u.soonAnswers("chat", slow, "429")
	u.soonAnswers("chat", elsewhere, "401")
	u.soonSees(`slow +all +1/min +1 +[1-9]`, "key", "list")

	// The branch has moved, but the app keeps its commit and settings.
	u.hub.Push("org/gated", hubtest.Repo{})
	u.does("keeps its settings", "deploy", "--name", "chat", "--dry-run")
	u.does("web is revoked", "key", "revoke", "web")
	u.soonAnswers("chat", key, "401")
	u.does("", "stop", "chat")
}

func runsWithAModel(u *modelUser) {
	u.hub.Push("org/tiny", hubtest.Repo{Files: map[string]hubtest.Content{"m.gguf": strings.NewReader("weights")}})
	u.setSecret("WORD", "sesame")
	u.does("weights sesame /w", "run", "--model", "/w=hf://org/tiny", "--secret", "WORD", "--start-limit", "10m", u.image,
		"sh", "-c", `read w <$LLAMA_ARG_MODEL; echo $w $WORD $MODEL_PATH`)
	u.types(3, "doesn't exist", "run", "--secret", "MISSING", u.image, "sh")
	job := u.does("", "run", "--detach", "--label", "sweep", u.image, "sh", "-c", "echo result 42")
	u.soonSees("result 42", "logs", "sweep")
	u.soonSees("result 42", "logs", strings.TrimSpace(job))
}

// TestDemoModel is `make demo-model`.
func TestDemoModel(t *testing.T) {
	besideOthers(t)
	u := newModelUser(t, devcluster.TwoHosts())
	u.shows = true
	size := *demoModelMiB << 20
	u.hub.Push("acme/chat", hubtest.Repo{Files: map[string]hubtest.Content{"chat.gguf": hubtest.Weights{Bytes: size}}})
	u.hub.BreakAt.Store(size / 2)
	u.does("runs at", "deploy", u.llm, "--name", "chat", "--model", "hf://acme/chat", "--concurrency", "4", "--min", "0", "--idle", "3s", "--require-key")
	key := u.newKey("web", "--app", "chat", "--rate", "600")
	u.say("\nThe hub has sent %d MiB. One download broke off halfway, and resumed.", u.hub.Sent.Load()>>20)

	u.say("\nWithout requests, the app scales to zero. Requests without a valid key don't wake it.")
	u.pool("chat")
	for range 5 {
		u.soonAnswers("chat", "jk-guess", "401")
		time.Sleep(time.Second)
	}
	if open := len(u.pool("chat")); open > 0 {
		t.Errorf("%d tasks run", open)
	}
	u.say("5 requests got 401, and 0 tasks run.\n\nA request with the key starts a task:")
	u.chat("chat", key, 10, func() {})

	u.does("", "deploy", "--name", "chat", "--min", "2", "--idle", "1m")
	u.chat("chat", key, 10, func() {})
	members := u.pool("chat", "active", "standing by")
	if members[0].Host == members[1].Host {
		t.Fatalf("both tasks are on %s", members[0].Host)
	}
	sent := u.hub.Sent.Load()
	u.say("\n%s loses power. The standby on %s has the weights already:", members[0].Host, members[1].Host)
	succeed(t, u.host(members[0].Host).PowerOff())
	u.chat("chat", key, 10, func() {})
	if now := u.hub.Sent.Load(); now != sent || now > 2*size*105/100 {
		t.Errorf("the hub has sent %d MiB, and %d MiB before the failover", now>>20, sent>>20)
	}
	u.say("The hub has sent %d MiB in all: the model once for each host.", sent>>20)
	u.does("web", "key", "list")
	u.does("", "stop", "chat")
	u.does("", "bill", "--job", "chat")
}
