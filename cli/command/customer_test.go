package command_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/command"
	"github.com/joulecloud/joule/cli/contexts"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
)

// region lists its customers two to a page. It records all other requests, and refuses them.
type region struct {
	joulev1connect.UnimplementedSettlementServiceHandler
	url       string
	customers []*joulev1.CustomerSummary

	mu    sync.Mutex
	heard string
}

var threeCustomers = []*joulev1.CustomerSummary{
	{Id: 1, Name: "acme", Namespace: "acme"}, {Id: 2, Name: "bolt", Namespace: "bolt"}, {Id: 3, Name: "globex", Namespace: "glx"},
}

func (r *region) ListCustomers(_ context.Context, req *joulev1.ListCustomersRequest) (*joulev1.ListCustomersResponse, error) {
	found := slices.DeleteFunc(slices.Clone(r.customers), func(c *joulev1.CustomerSummary) bool {
		return c.Id <= req.AfterId || req.Customer != "" && c.Name != req.Customer
	})
	if len(found) == 0 {
		return nil, connect.NewError(connect.CodeNotFound, os.ErrNotExist)
	}
	return &joulev1.ListCustomersResponse{Customers: found[:min(2, len(found))], More: len(found) > 2}, nil
}

func (*region) WhoAmI(context.Context, *joulev1.WhoAmIRequest) (*joulev1.WhoAmIResponse, error) {
	return &joulev1.WhoAmIResponse{}, nil
}

func (*region) EstimateJob(context.Context, *joulev1.EstimateJobRequest) (*joulev1.EstimateJobResponse, error) {
	return &joulev1.EstimateJobResponse{}, nil
}

func (r *region) record(text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.heard += text + "\n"
}

// takeHeard returns the recorded requests, and forgets them.
func (r *region) takeHeard() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	heard := r.heard
	r.heard = ""
	return heard
}

func serveCustomers(t *testing.T, customers []*joulev1.CustomerSummary) *region {
	r := &region{customers: customers}
	_, settlement := joulev1connect.NewSettlementServiceHandler(r)
	mux := http.NewServeMux()
	for _, method := range []string{"ListCustomers", "WhoAmI", "EstimateJob"} {
		mux.Handle("/"+joulev1connect.SettlementServiceName+"/"+method, settlement)
	}
	mux.HandleFunc("/v1/regions", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "[]") })
	mux.HandleFunc("/", func(w http.ResponseWriter, req *http.Request) {
		body, _ := io.ReadAll(req.Body)
		message, _ := base64.RawURLEncoding.DecodeString(req.URL.Query().Get("message")) // of a call that is a GET
		r.record(req.URL.String() + string(body) + string(message))
		http.Error(w, "refused for the test", http.StatusForbidden)
	})
	server := httptest.NewUnstartedServer(mux)
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetHTTP1(true)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(server.Close)
	r.url = server.URL
	return r
}

// joule returns what a command has asked of the region, and what it has printed.
func (r *region) joule(t *testing.T, configDir string, words []string) string {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	var out bytes.Buffer
	deps := command.Deps{In: strings.NewReader("value"), Out: &out, Err: io.Discard, ConfigDir: configDir,
		RunJob: func(_ context.Context, o command.JobOptions) (string, int, error) {
			if o.Nomad.Address == r.url {
				r.record("namespace=" + o.Namespace)
			}
			return "", 0, nil
		}}
	command.Main(ctx, deps, append([]string{"joule"}, words...))
	return r.takeHeard() + out.String()
}

// customerLines returns a command line for each command that acts for one customer.
func customerLines(t *testing.T) (lines [][]string) {
	t.Chdir(t.TempDir())
	testkit.NoError(t, os.WriteFile("file", []byte("A=1\n"), 0o600))
	special := map[string]string{
		"deploy": "127.0.0.1:1/shop", "map": "--input file --output results 127.0.0.1:1/shop cat", "scale": "shop --max 3", "ssh": "shop",
		"bill": "", "pay": "", "budget": "shop", "secret remove": "shop --yes", "volume remove": "shop --yes", "volume limit": "shop --only-suppliers a",
		"db destroy": "shop --confirm shop", "db scale": "shop --cpu 500", "db upgrade": "shop --minor", "db create": "shop --image host", "db export": "shop dump",
	}
	values := strings.NewReplacer("FILE", "file", "DIR", ".", "PORT", "80", "NAME[@SNAPSHOT]", "shop", "SNAPSHOT", "1", "JOB[.GROUP]", "shop", "NAME", "shop", "APP", "shop", "IMAGE", "shop")
	// These list all that the token can see, or may act for a supplier. mcp runs the other commands.
	others := []string{"lease", "pool list", "service list", "report", "withdraw", "notify", "receipt", "earnings", "mcp"}
	eachCommand(nil, command.App(newScript(t).deps(io.Discard, io.Discard)).Commands, func(words []string, c *cli.Command) {
		name := strings.Join(words, " ")
		args, isSpecial := special[name]
		hasFlag := slices.ContainsFunc(c.Flags, func(f cli.Flag) bool { return f.Names()[0] == "customer" })
		if !isSpecial && (!hasFlag || slices.Contains(others, name) || slices.Contains(others, words[0])) {
			return
		}
		if !isSpecial {
			required, _, _ := strings.Cut(" "+c.ArgsUsage, " [")
			args = values.Replace(required)
		}
		lines = append(lines, strings.Fields(name+" "+args))
	})
	return lines
}

func TestEveryCommandFindsItsCustomerByOneRule(t *testing.T) {
	lines := customerLines(t)
	for _, c := range []struct {
		name            string
		visible         []*joulev1.CustomerSummary
		flag, namespace string
		wanted          bool // the command acts for globex
	}{
		{"the flag before the variable", threeCustomers, "globex", "acme", true},
		{"the token before the variable", threeCustomers[2:], "", "acme", true},
		{"the variable", threeCustomers, "", "glx", true},
		{"a name is no namespace", threeCustomers, "", "globex", false},
		{"nothing", threeCustomers, "", "", false},
	} {
		r := serveCustomers(t, c.visible)
		t.Setenv("JOULE_ADDR", r.url)
		t.Setenv("NOMAD_ADDR", "")
		t.Setenv("NOMAD_TOKEN", "")
		t.Setenv("NOMAD_NAMESPACE", c.namespace)
		for _, words := range lines {
			switch {
			case c.flag == "":
			case slices.Contains([]string{"bill", "budget", "pay"}, words[0]):
				words = slices.Insert(slices.Clone(words), 1, c.flag)
			case words[0] == "map":
				words = slices.Insert(slices.Clone(words), 1, "--customer", c.flag)
			default:
				words = append(slices.Clone(words), "--customer", c.flag)
			}
			got := r.joule(t, "", words)
			got = strings.ReplaceAll(got, "namespace=globex", "") // a run leaves it to Nomad to refuse that
			actsForGlobex := strings.Contains(got, "globex") || strings.Contains(got, "glx")
			if actsForGlobex != c.wanted || strings.Contains(got, "acme") {
				t.Errorf("%s: joule %s: got %q", c.name, strings.Join(words, " "), got)
			}
		}
	}
}

func TestEveryCommandUsesTheNamedContextsServer(t *testing.T) {
	lines := customerLines(t)
	named, other := serveCustomers(t, threeCustomers[2:]), serveCustomers(t, threeCustomers[:1])
	dir := t.TempDir()
	login := testkit.Must(contexts.Store(dir).New("prod"))
	login.Addr = named.url
	testkit.NoError(t, login.Save("", ""))
	t.Setenv("JOULE_ADDR", other.url)
	t.Setenv("NOMAD_ADDR", other.url)
	t.Setenv("NOMAD_NAMESPACE", "acme")
	for _, words := range lines {
		got := named.joule(t, dir, append([]string{"--context", "prod"}, words...))
		strayed := other.takeHeard()
		if got == "" || strayed != "" {
			t.Errorf("joule %s: the context's server got %q, and the variables' server %q", strings.Join(words, " "), got, strayed)
		}
	}
}

func TestARunWithItsOwnNomadTokenKeepsItsNamespace(t *testing.T) {
	newScript(t) // for a clean environment
	r := serveCustomers(t, threeCustomers[2:])
	t.Setenv("JOULE_ADDR", r.url)
	t.Setenv("NOMAD_ADDR", r.url)
	t.Setenv("NOMAD_NAMESPACE", "acme")
	got := r.joule(t, "", []string{"run", "shop"})
	if got != "namespace=acme\n" {
		t.Errorf("got %q", got)
	}
}

func TestANamespaceCountsOnlyOnItsOwnCluster(t *testing.T) {
	lines := customerLines(t)
	r := serveCustomers(t, threeCustomers)
	dir := t.TempDir()
	login := testkit.Must(contexts.Store(dir).New("prod"))
	login.Addr = r.url
	testkit.NoError(t, login.Save("", ""))
	t.Setenv("NOMAD_NAMESPACE", "acme")
	staging := testkit.Must(contexts.Store(dir).New("staging"))
	staging.Addr = serveCustomers(t, threeCustomers).url
	testkit.NoError(t, staging.Save("", ""))
	ownNomad := serveCustomers(t, threeCustomers).url
	for nomad, counts := range map[string]bool{"": true, r.url: true, ownNomad: true, staging.Addr: false} {
		t.Setenv("NOMAD_ADDR", nomad)
		for _, words := range lines {
			got := r.joule(t, dir, append([]string{"--context", "prod"}, words...))
			if strings.Contains(got, "acme") != counts || !counts && strings.Contains(got, "namespace=") {
				t.Errorf("NOMAD_ADDR=%s joule %s: got %q", nomad, strings.Join(words, " "), got)
			}
		}
	}
}

func TestAnOperatorsNumberIsACustomersNameAndNoAmount(t *testing.T) {
	newScript(t) // for a clean environment
	r := serveCustomers(t, threeCustomers)
	t.Setenv("JOULE_ADDR", r.url)
	t.Setenv("NOMAD_NAMESPACE", "acme")
	got := r.joule(t, "", []string{"pay", "1042"})
	if strings.Contains(got, "acme") || !strings.Contains(got, "1042") {
		t.Errorf("got %q, want a request for the customer 1042", got)
	}
}

// After `joule env`, the user may switch to another login, or name another server.
func TestNoJobGoesToAnEarlierLogin(t *testing.T) {
	lines := customerLines(t)
	earlier, later := serveCustomers(t, threeCustomers[:1]), serveCustomers(t, threeCustomers[2:])
	dir := t.TempDir()
	store := contexts.Store(dir)
	for name, saved := range map[string][2]string{"earlier": {earlier.url, "joule-one"}, "colleague": {earlier.url, "joule-two"}, "later": {later.url, "joule-three"}} {
		login := testkit.Must(store.New(name))
		login.Addr = saved[0]
		testkit.NoError(t, login.Save("", saved[1]))
	}
	t.Setenv("JOULE_ADDR", "")
	testkit.NoError(t, os.Unsetenv("JOULE_ADDR"))
	t.Setenv("NOMAD_ADDR", earlier.url)
	t.Setenv("NOMAD_TOKEN", "joule-one")
	t.Setenv("NOMAD_NAMESPACE", "acme")
	for _, c := range []struct {
		current, flags string
		isSubmitted    bool
	}{{"earlier", "", true}, {"colleague", "", false}, {"later", "", false}, {"earlier", "--addr " + later.url, false},
		{"earlier", "--addr " + earlier.url + "/ --token-file " + testkit.Must(store.Load("earlier")).TokenFile(), true}} {
		testkit.NoError(t, store.Use(c.current))
		got := earlier.joule(t, dir, strings.Fields(c.flags+" run shop"))
		if strings.Contains(got, "namespace=acme") != c.isSubmitted {
			t.Errorf("%+v: got %q", c, got)
		}
	}
	testkit.NoError(t, store.Use("later"))
	for _, words := range lines {
		got := later.joule(t, dir, words)
		if strings.Contains(got, "RemoveVolume") || strings.Contains(got, "RemoveSecret") {
			t.Errorf("joule %s: it deletes without having looked for users", strings.Join(words, " "))
		}
		if strayed := earlier.takeHeard(); strayed != "" {
			t.Errorf("joule %s: the earlier login's server got %q", strings.Join(words, " "), strayed)
		}
	}
}
