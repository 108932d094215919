package hostfront

import (
	"bufio"
	"bytes"
	"debug/elf"
	"debug/gosym"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/ledger"
)

func TestFront(t *testing.T) {
	c := startCluster(t)
	own, neighbour := c.addHost(t, "own"), c.addHost(t, "neighbour")
	t.Run("every method", func(t *testing.T) { testEveryMethod(t, c, own, neighbour) })
	t.Run("tricks", func(t *testing.T) { testTricks(t, c, own, neighbour) })
	t.Run("the node", func(t *testing.T) { testNode(t, c, own) })
	t.Run("allocations", func(t *testing.T) { testAllocations(t, c, own, neighbour) })
	t.Run("a purged node", func(t *testing.T) { testPurgedNode(t, c, neighbour) })
	t.Run("retiring", func(t *testing.T) { testRetiring(t, c, own) })
	t.Run("unfinished runs", func(t *testing.T) { testUnfinishedRuns(t, c) })
	t.Run("HTTP checks", func(t *testing.T) { testHTTPChecks(t, c) })
	t.Run("ended drains", func(t *testing.T) { testEndedDrains(t, c) })
}

func wantDenied(t *testing.T, what string, err error) {
	t.Helper()
	if err == nil || !strings.HasPrefix(err.Error(), "RPC Error:: 403,Permission denied by Joule") {
		t.Errorf("%s: got %v, want a refusal by the front", what, err)
	}
}

// nomadMethods reads the exported methods of Nomad's server package from the program. They include every RPC method.
func nomadMethods(t *testing.T, program string) []string {
	file, err := elf.Open(program)
	testkit.NoError(t, err)
	defer func() { _ = file.Close() }()
	lines, err := file.Section(".gopclntab").Data()
	testkit.NoError(t, err)
	table, err := gosym.NewTable(nil, gosym.NewLineTable(lines, file.Section(".text").Addr))
	testkit.NoError(t, err)
	exported := regexp.MustCompile(`^github.com/hashicorp/nomad/nomad\.\(\*([A-Z]\w*)\)\.([A-Z]\w*)$`)
	var names []string
	for _, f := range table.Funcs {
		if m := exported.FindStringSubmatch(f.Name); m != nil {
			names = append(names, m[1]+"."+m[2])
		}
	}
	return names
}

func serviceOf(h *client) object {
	return object{"ID": "_nomad-task-" + h.alloc + "-main-web-http", "ServiceName": "web", "Datacenter": "dc1",
		"AllocID": h.alloc, "NodeID": h.node, "Namespace": h.name, "JobID": h.name}
}

// requestsAbout returns a request about h's objects for each method that names an object. They have h's
// secrets, so only the front can refuse them.
func requestsAbout(h *client) map[string]object {
	asNode := func(request object) object {
		request["AuthToken"] = h.secret
		return request
	}
	asTask := func(request object) object {
		request["AuthToken"], request["Namespace"] = h.identity, h.name
		return request
	}
	return map[string]object{
		"Node.Register":        asNode(h.registration()),
		"Node.UpdateStatus":    asNode(object{"NodeID": h.node, "Status": "ready"}),
		"Node.UpdateDrain":     asNode(object{"NodeID": h.node, "DrainStrategy": object{}}),
		"Node.EmitEvents":      asNode(object{"NodeEvents": object{h.node: []any{object{"Message": "hello"}}}}),
		"Node.GetNode":         asNode(object{"NodeID": h.node}),
		"Node.GetClientAllocs": asNode(object{"NodeID": h.node, "SecretID": h.secret}),
		"Node.UpdateAlloc":     asNode(object{"Alloc": []any{object{"ID": h.alloc, "NodeID": h.node, "ClientStatus": "running"}}}),
		"Alloc.GetAllocs":      asNode(object{"AllocIDs": []any{h.alloc}}),
		"Alloc.GetAlloc":       asNode(object{"AllocID": h.alloc}),
		"Alloc.SignIdentities": asNode(object{"Identities": []any{object{"AllocID": h.alloc}}}),

		"ServiceRegistration.Upsert":     asNode(object{"Services": []any{serviceOf(h)}}),
		"ServiceRegistration.DeleteByID": asNode(object{"ID": serviceOf(h)["ID"], "Namespace": h.name}),
		"ServiceRegistration.GetService": asTask(object{"ServiceName": "web"}),
		"ServiceRegistration.List":       asTask(object{}),
		"Variables.Read":                 asTask(object{"Path": "nomad/jobs/" + h.name}),
		"Variables.List":                 asTask(object{"Prefix": "nomad/jobs/" + h.name}),
	}
}

func testEveryMethod(t *testing.T, c *cluster, own, neighbour *client) {
	known := nomadMethods(t, c.program)
	if !slices.Contains(known, "Job.Deregister") {
		t.Fatalf("got the methods %v", known)
	}
	for _, name := range known {
		if _, listed := methods[name]; !listed {
			_, err := own.call(name, object{"AuthToken": c.token})
			wantDenied(t, name, err)
		}
	}

	subject := c.addHost(t, "subject") // it ends up drained
	allowed := requestsAbout(subject)
	maps.Copy(allowed, map[string]object{
		"Status.Ping":          {},
		"ACL.WhoAmI":           {"AuthToken": c.token},
		"ACL.GetPolicies":      {"AuthToken": c.token},
		"ACL.GetRolesByID":     {"AuthToken": c.token},
		"ACL.GetClaimPolicies": {"AuthToken": subject.identity},
	})
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(methods))) { // a service is added before it is deleted
		if name == "Node.UpdateDrain" {
			defer func() { // last, since it stops the task
				_, err := subject.call(name, allowed[name])
				testkit.NoError(t, err)
			}()
			continue
		}
		_, err := subject.call(name, allowed[name])
		if err != nil && (slices.Contains(known, name) || !strings.Contains(err.Error(), "can't find method")) {
			t.Errorf("%s for its own objects: %v", name, err)
		}
	}

	// Another server, or one that has restarted, knows nothing of earlier links.
	restarted := startFront(t, c.ledger, c.settings, c.token)
	for name := range requestsAbout(neighbour) {
		fresh := *own
		fresh.connect(t, restarted)
		for _, h := range []*client{own, &fresh} {
			reply, err := h.query(name, requestsAbout(neighbour)[name])
			if name != "Alloc.GetAlloc" {
				wantDenied(t, name+" for a neighbour's objects", err)
			} else if err != nil || len(reply) > 0 {
				t.Errorf("%s for a neighbour's allocation: got %v, %v, want none", name, reply, err)
			}
		}
	}
}

func testTricks(t *testing.T, c *cluster, own, neighbour *client) {
	service := func(field string, value any) object {
		s := serviceOf(own)
		s[field] = value
		return object{"Services": []any{s}}
	}
	nilDevice := own.registration()
	child(child(nilDevice["Node"])["NodeResources"])["Devices"] = []any{nil}
	for _, tt := range []struct {
		name, method string
		request      object
	}{
		{"a neighbour's allocation under its own node", "Node.UpdateAlloc", object{"Alloc": []any{object{"ID": neighbour.alloc, "NodeID": own.node}}}},
		{"another spelling of an ID", "Node.UpdateAlloc", object{"Alloc": []any{object{"ID": strings.ToUpper(neighbour.alloc), "NodeID": own.node}}}},
		{"a struct as a list", "Node.UpdateAlloc", object{"Alloc": []any{[]any{neighbour.alloc}}}},
		{"a nil device", "Node.Register", nilDevice},
		{"the end of a drain", "Node.UpdateDrain", object{"NodeID": own.node, "MarkEligible": true}},
		{"a service in another namespace", "ServiceRegistration.Upsert", service("Namespace", neighbour.name)},
		{"a neighbour's service ID", "ServiceRegistration.Upsert", service("ID", serviceOf(neighbour)["ID"])},
		{"variables by the node's secret", "Variables.Read", object{"AuthToken": own.secret, "Namespace": own.name}},
		{"variables by an ACL token", "Variables.Read", object{"AuthToken": c.token, "Namespace": own.name}},
		{"services of all namespaces", "ServiceRegistration.List", object{"AuthToken": own.identity, "Namespace": "*"}},
	} {
		_, err := own.call(tt.method, tt.request)
		wantDenied(t, tt.name, err)
	}

	second := newClient(own.name)
	second.connect(t, c.front)
	_, err := second.call("Node.Register", second.registration())
	wantDenied(t, "a second node", err)

	_, err = own.call("Node.UpdateAlloc", object{"AuthToken": own.secret, "Alloc": []any{object{"ID": newID(), "NodeID": own.node}}})
	if err != nil {
		t.Errorf("a report on an allocation that Nomad has forgotten: %v", err)
	}
}

func testNode(t *testing.T, c *cluster, own *client) {
	c.ledger.apply(t, &ledger.SetOffer{Host: own.name, Prices: ledger.Prices{Base: 900_000_000}})
	if _, err := own.heartbeat(); err == nil || !strings.Contains(err.Error(), "node not found") {
		t.Errorf("a heartbeat with old prices: got %v, want the error after which a client registers", err)
	}
	registered, err := own.query("Node.Register", own.registration())
	testkit.NoError(t, err)
	beat, err := own.heartbeat()
	testkit.NoError(t, err)
	for _, reply := range []object{registered, beat} {
		want := []any{object{"RPCAdvertiseAddr": "127.0.0.1:647"}}
		if !cmp.Equal(reply["Servers"], any(want)) || reply["LeaderRPCAddr"] != "127.0.0.1:647" || reply["HeartbeatTTL"] == nil {
			t.Errorf("got the reply %v", reply)
		}
	}

	node, _, err := c.api.Nodes().Info(own.node, nil)
	testkit.NoError(t, err)
	if node.Name != own.name || node.NodePool != "default" || node.HTTPAddr != "" || len(node.Drivers) != 1 {
		t.Errorf("got the node %+v", node)
	}
	for name, want := range map[string]string{
		"driver.joule.host": "own", "driver.joule.supplier": "own-owner", "driver.joule.class": "crowd", "driver.joule.price.base": "0.90",
		"driver.joule.guarded_downloads": "true", "driver.joule.version": "9", "driver.docker": "",
	} {
		if got, drivers := node.Attributes[name], node.Drivers["joule"].Attributes[name]; got != want || drivers != want {
			t.Errorf("%s: the node has %q and its driver %q, want %q", name, got, drivers, want)
		}
	}
}

func testAllocations(t *testing.T, c *cluster, own, neighbour *client) {
	groups, err := list(child(own.getAlloc(t, own.alloc)["Job"])["TaskGroups"])
	testkit.NoError(t, err)
	if len(groups) != 1 {
		t.Fatalf("got %d groups, want only the allocation's", len(groups))
	}
	tasks, _ := list(groups[0]["Tasks"])
	artifacts, _ := list(tasks[0]["Artifacts"])
	if got := artifacts[0]["GetterSource"]; got != "http://127.0.0.1:647/https/example.invalid/a.tgz?v=1" {
		t.Errorf("got the artifact %q", got)
	}

	// The neighbour's task moves here, and its successor waits for its end.
	job, _, err := c.api.Jobs().Info(neighbour.name, &api.QueryOptions{Namespace: neighbour.name})
	testkit.NoError(t, err)
	job.Constraints[0].RTarget = own.name
	_, _, err = c.api.Jobs().Register(job, nil)
	testkit.NoError(t, err)
	own.awaitAlloc(t)
	want := object{"ID": neighbour.alloc, "ClientStatus": "pending", "DesiredStatus": "stop"}
	if diff := cmp.Diff(want, own.getAlloc(t, neighbour.alloc)); diff != "" {
		t.Errorf("the replaced allocation (-want +got):\n%s", diff)
	}
}

func testPurgedNode(t *testing.T, c *cluster, purged *client) {
	_, _, err := c.api.Nodes().Purge(purged.node, nil)
	testkit.NoError(t, err)
	c.ledger.enroll(t, "heir")
	heir := newClient("heir")
	heir.node = purged.node
	heir.connect(t, c.front)
	_, err = heir.call("Node.Register", heir.registration())
	wantDenied(t, "another host with that node's ID", err)

	if _, err := purged.heartbeat(); !errors.Is(err, errNoNode) {
		t.Errorf("its heartbeat: got %v, want %v", err, errNoNode)
	}
	_, err = purged.call("Node.Register", requestsAbout(purged)["Node.Register"])
	testkit.NoError(t, err)
}

func testRetiring(t *testing.T, c *cluster, h *client) {
	idle := *h
	idle.connect(t, startFront(t, c.ledger, c.settings, c.token))
	_, err := h.heartbeat()
	testkit.NoError(t, err)
	c.ledger.apply(t, &ledger.RetireHost{Host: h.name})
	if _, err := h.call("Status.Ping", object{}); err == nil {
		t.Error("the next call is answered")
	}
	if _, err := c.front.Open(t.Context(), h.name, hostdAddress); !errors.Is(err, ErrRetired) {
		t.Errorf("a new link: got %v, want %v", err, ErrRetired)
	}
	<-idle.session.CloseChan()
}

func TestReadValueBoundsItsInput(t *testing.T) {
	small := limits{bytes: 1024, depth: 4}
	for name, input := range map[string][]byte{
		"deep lists":      append(bytes.Repeat([]byte{0x91}, 5), 0),
		"a huge string":   {0xdb, 0xff, 0xff, 0xff, 0xff},
		"a huge map":      {0xdf, 0xff, 0xff, 0xff, 0xff},
		"many empty maps": append([]byte{0xdc, 0x02, 0x00}, bytes.Repeat([]byte{0x80}, 512)...),
	} {
		if _, err := readValue(bufio.NewReader(bytes.NewReader(input)), small); !errors.Is(err, errTooLarge) {
			t.Errorf("%s: got %v, want %v", name, err, errTooLarge)
		}
	}
}

// Whatever readValue accepts can be decoded without a panic, and keeps its fields when it is encoded again.
func FuzzReadValue(f *testing.F) {
	seed, err := encode(object{"Future": []any{nil, true, -1, -200, 70_000, uint64(1) << 63, 1.5, strings.Repeat("\xff", 300), object{}}})
	testkit.NoError(f, err)
	f.Add(seed)
	f.Fuzz(func(t *testing.T, input []byte) {
		raw, err := readValue(bufio.NewReader(bytes.NewReader(input)), limits{bytes: requestBytesMax, depth: requestDepthMax})
		var first, second object
		if err != nil || decode(raw, &first) != nil {
			if bytes.Equal(input, seed) {
				t.Fatalf("the seed is refused: %v", err)
			}
			return
		}
		again, err := encode(first)
		testkit.NoError(t, err)
		testkit.NoError(t, decode(again, &second))
		if !slices.Equal(slices.Sorted(maps.Keys(first)), slices.Sorted(maps.Keys(second))) {
			t.Errorf("got %v, want %v", second, first)
		}
		if bytes.Equal(input, seed) && !bytes.Equal(again, seed) {
			t.Errorf("got %x, want %x", again, seed)
		}
	})
}
