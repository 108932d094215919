package hostfront

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/internal/nomadtest"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/tlsca"
)

var hostdAddress = netip.MustParseAddrPort("127.0.0.1:647")

func newID() string {
	b := make([]byte, 16)
	_, _ = rand.Read(b)
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

// testLedger implements Ledger.
type testLedger struct {
	mu     sync.Mutex
	ledger *ledger.Ledger
}

func (l *testLedger) ReadHere(fn func(*ledger.Ledger)) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	fn(l.ledger)
	return nil
}

func (l *testLedger) apply(t testing.TB, cmd ledger.Command) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	result := l.ledger.Apply(1, &ledger.Envelope{Key: rand.Text(), Command: cmd})
	testkit.NoError(t, result.Err())
}

// enroll adds a crowd host of the supplier "NAME-owner".
func (l *testLedger) enroll(t testing.TB, name string) {
	t.Helper()
	l.apply(t, &ledger.CreateSupplier{Name: name + "-owner"})
	l.apply(t, &ledger.EnrollHost{Name: name, Supplier: name + "-owner", Class: ledger.ClassCrowd, PublicKey: sha256.Sum256([]byte(name))})
	l.apply(t, &ledger.SetOffer{Host: name, Prices: ledger.Prices{Base: 360_000_000}})
}

// startFront runs a front until the test ends.
func startFront(t testing.TB, l Ledger, settings Settings, token string) *Front {
	front := New(l, Nomad{Settings: func(context.Context) (Settings, error) { return settings, nil }, Token: func() string { return token },
		Mirror: &testMirror{}})
	var running sync.WaitGroup
	running.Go(func() { front.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return front
}

// cluster is a real Nomad server with ACLs and mutual TLS for RPC, and a front before it.
type cluster struct {
	program  string
	api      *api.Client
	token    string // a management token
	settings Settings
	ledger   *testLedger
	front    *Front
}

const tlsConfig = `
tls {
  rpc                    = true
  verify_server_hostname = true
  ca_file                = "nomad-agent-ca.pem"
  cert_file              = "global-server-nomad.pem"
  key_file               = "global-server-nomad-key.pem"
}
`

func startCluster(t *testing.T) *cluster {
	server := nomadtest.New(t)
	for _, args := range []string{"tls ca create", "tls cert create -server", "tls cert create -client"} {
		testkit.NoError(t, server.Command(args).Run())
	}
	server.Start(tlsConfig)
	c := &cluster{program: server.Program, ledger: &testLedger{ledger: ledger.New()}}
	c.api, c.token = server.Bootstrap()
	roots, err := tlsca.ReadPool("ca", server.Dir+"/nomad-agent-ca.pem")
	testkit.NoError(t, err)
	pair, err := tls.LoadX509KeyPair(server.Dir+"/global-client-nomad.pem", server.Dir+"/global-client-nomad-key.pem")
	testkit.NoError(t, err)
	c.settings = Settings{Servers: []string{server.RPC}, Region: "global",
		TLS: &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{pair}, ServerName: "server.global.nomad"}}
	c.front = startFront(t, c.ledger, c.settings, c.token)
	return c
}

// client is a Nomad client of the test's own.
type client struct {
	*upstream
	name, node, secret string
	alloc, identity    string // of its one task, whose job and namespace have the host's name
}

func newClient(name string) *client { return &client{name: name, node: newID(), secret: newID()} }

// connect gives the client a new link.
func (h *client) connect(t *testing.T, front *Front) {
	t.Helper()
	link, err := front.Open(t.Context(), h.name, hostdAddress)
	testkit.NoError(t, err)
	ours, theirs := net.Pipe()
	go func() {
		defer link.Close()
		_ = link.Serve(theirs)
	}()
	h.upstream, err = greet(ours, Settings{Region: "elsewhere"}) // the front replaces the region
	testkit.NoError(t, err)
}

// registration describes the client's node, with every false claim that could help it.
func (h *client) registration() object {
	claims := func() object {
		return object{"driver.joule": "1", "driver.joule.host": "other", "driver.joule.supplier": "trusted", "driver.joule.class": "datacenter",
			"driver.joule.price.base": "0.01", "driver.joule.version": "9", "driver.docker": "1", "nomad.version": "1.6.2"}
	}
	driver := func() object { return object{"Detected": true, "Healthy": true, "Attributes": claims()} }
	return object{"Node": object{
		"ID": h.node, "SecretID": h.secret, "Name": "other", "Datacenter": "dc1", "NodePool": "gateways", "HTTPAddr": "example.invalid:4646",
		"Attributes": claims(), "Drivers": object{"joule": driver(), "docker": driver()},
		"NodeResources": object{"Cpu": object{"CpuShares": 1000, "TotalCpuCores": 1, "ReservableCpuCores": []any{0}}, "Memory": object{"MemoryMB": 1000}, "Disk": object{"DiskMB": 1000},
			"Networks": []any{object{"Mode": "host", "Device": "lo", "IP": "127.0.0.1", "CIDR": "127.0.0.1/32"}}},
	}}
}

func (h *client) heartbeat() (object, error) {
	return h.query("Node.UpdateStatus", object{"NodeID": h.node, "Status": "ready", "AuthToken": h.secret})
}

// addHost enrolls and registers a host, and has Nomad place a task on it.
func (c *cluster) addHost(t *testing.T, name string) *client {
	t.Helper()
	c.ledger.enroll(t, name)
	h := newClient(name)
	h.connect(t, c.front)
	_, err := h.call("Node.Register", h.registration())
	testkit.NoError(t, err)
	_, err = h.heartbeat()
	testkit.NoError(t, err)

	_, err = c.api.Namespaces().Register(&api.Namespace{Name: name}, nil)
	testkit.NoError(t, err)
	task := api.NewTask("main", "joule")
	task.Artifacts = []*api.TaskArtifact{{GetterSource: new("https://example.invalid/a.tgz?v=1")}}
	job := api.NewServiceJob(name, name, "global", 50).AddDatacenter("dc1").Constrain(api.NewConstraint("${attr.driver.joule.host}", "=", name))
	job.AddTaskGroup(api.NewTaskGroup("main", 1).AddTask(task)).AddTaskGroup(api.NewTaskGroup("private", 0).AddTask(api.NewTask("other", "joule")))
	job.Namespace = &name
	_, _, err = c.api.Jobs().Register(job, nil)
	testkit.NoError(t, err)
	_, _, err = c.api.Variables().Create(&api.Variable{Path: "nomad/jobs/" + name, Items: api.VariableItems{"k": "v"}}, &api.WriteOptions{Namespace: name})
	testkit.NoError(t, err)
	h.alloc = h.awaitAlloc(t)
	h.identity = text(child(h.getAlloc(t, h.alloc)["SignedIdentities"])["main"])
	return h
}

// awaitAlloc returns an allocation of the node other than h.alloc.
func (h *client) awaitAlloc(t *testing.T) (found string) {
	t.Helper()
	testkit.Eventually(t, nomadtest.Wait, "allocation", func() error {
		reply, err := h.query("Node.GetClientAllocs", object{"NodeID": h.node, "SecretID": h.secret, "AuthToken": h.secret})
		for id := range child(reply["Allocs"]) {
			if id != h.alloc {
				found = id
				return nil
			}
		}
		return errors.Join(err, errors.New("none yet"))
	})
	return found
}

func (h *client) getAlloc(t *testing.T, id string) object {
	t.Helper()
	reply, err := h.query("Alloc.GetAlloc", object{"AllocID": id, "AuthToken": h.secret})
	testkit.NoError(t, err)
	return child(reply["Alloc"])
}
