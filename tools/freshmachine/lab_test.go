package freshmachine

import (
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/cli/manual"
	"github.com/joulecloud/joule/internal/testkit"
)

// labBlock is a block of code with the machine that it is for, and perhaps a file's name.
var labBlock = regexp.MustCompile("(?s)<!-- on: (\\w+)(?:, as (\\S+))? -->\n```\\w+\n(.*?)```")

var serverInit = regexp.MustCompile(`joule server init .*\n.*`)

// TestLabPage types docs/start/lab.md. Its network has no DNS server and no way to Docker Hub.
func TestLabPage(t *testing.T) {
	n := newNetwork(t)
	server := n.newMachine(t, "lab", "joule-server")
	workstation := n.newMachine(t, "lab", "joule-host")
	laptop := n.newMachine(t, "lab", "joule")
	shell(t, "cp ../../build/seaweedfs/bin/weed '%s/root'", server.root)
	shell(t, "../wheel.py %s linux/%s ../../build/release/joule '%s/root'", *version, runtime.GOARCH, laptop.root)
	laptop.run("apt-get install -y -q python3-venv", "")
	dir := t.TempDir()
	shell(t, "cd '%s'; tar -cf '%s/layer.tar' lib* usr/lib64 usr/bin/python3* usr/lib/python3* usr/lib/*-linux-gnu/*.so* --no-recursion tmp", laptop.root, dir)
	writeImage(t, dir, "python3", server.root+"/root/python.tar")

	machines := map[string]*machine{"server": server, "workstation": workstation, "laptop": laptop}
	said, invitation, hostsInvitation := "", "", ""
	for _, block := range labBlock.FindAllStringSubmatch(manual.Page(t, "docs/start/lab.md"), -1) {
		m, file := machines[block[1]], block[2]
		text := strings.NewReplacer("10.0.0.1", server.ip, "INVITATION", invitation, "docker://python:3.13-slim", "docker-archive:python.tar").Replace(block[3])
		if file != "" {
			testkit.WriteFile(t, m.root+"/root/"+file, text)
			continue
		}
		if command := serverInit.FindString(text); command != "" {
			m.run(install+"; install -m 600 /etc/hostname wrong.key", "")
			m.run("! "+strings.Replace(command, "s3.key", "wrong.key", 1), "--volumes: can't use .*SignatureDoesNotMatch")
			command = "cat s3.key | " + strings.Replace(command, "s3.key", "/dev/stdin", 1)
			m.run("! "+strings.Replace(command, "/volumes", "/missing", 1), "--volumes: can't use .*NoSuchBucket")
		}
		if m == workstation {
			hostsInvitation = invitation
		}
		said = m.run(text, ".*")
		t.Log(said)
		invitation = string(find(token, said))
	}
	if find(`49 \[0, 1, 4, 9\].*499\.9`, said) == nil {
		t.Error("the result or its charge is missing")
	}
	laptop.run(`sed -i 's/^print.*/square.deploy(min=1); print(joule.lookup("square").remote(9)); joule.stop("square")/' first.py; env/bin/python first.py`, `\n81\n`)
	server.await("joule status", "^Healthy")
	server.run("cat /etc/joule/server.hcl", `volumes {\s+total_gib = [1-9]`)
	workstation.run("joule leave --yes --deadline 1s; ! grep 10.77.0.1 /etc/joule/hostd.hcl", "has left")

	// A workstation that declines the bucket gets no task that needs it, and both parties are told why.
	workstation.run("joule join "+hostsInvitation+" </dev/null", "They are not allowed.*takes work")
	workstation.await("joule doctor || :", `add "10.77.0.1:8333" to artifact_hosts`)
	laptop.run("! env/bin/joule run --max-wait 15s --volume data:/data 10.77.0.1:5000/python:3", "hasn't allowed the private address of the region's bucket")
}

// blockWith returns the page's first block of code that contains a text.
func blockWith(t *testing.T, page, text string) string {
	t.Helper()
	for _, block := range regexp.MustCompile("(?ms)^```\\w*\n(.*?)^```$").FindAllStringSubmatch(page, -1) {
		if strings.Contains(block[1], text) {
			return block[1]
		}
	}
	t.Fatalf("no block of code has %q", text)
	return ""
}

// TestReadmeCommands types the README's commands for an operator, a supplier and a customer, and those that
// `joule server init` asks for.
func TestReadmeCommands(t *testing.T) {
	n := newNetwork(t)
	server := n.newMachine(t, "bookworm", "joule-server")
	host := n.newMachine(t, "bookworm", "joule-host")
	page := strings.NewReplacer(
		"10.0.0.1", server.ip,
		"apt install", "apt-get install -y -q --no-install-recommends",
		"busybox:1.37", "docker-archive:"+shellImage,
		"--gpu H100 registry.example/train:1", "docker-archive:"+shellImage+" echo trained",
	).Replace(manual.Page(t, "README.md"))

	// The steps that init prints create the supplier and the customer, which the operator's later commands name.
	operator := blockWith(t, page, "joule server init")
	setUp := regexp.MustCompile(`(?s)^.*joule server init [^\n]*`).FindString(operator)
	nextSteps := server.run(setUp, "\nnext.*")
	var invitations []string
	for _, command := range regexp.MustCompile(`(?m)^ +joule .*`).FindAllString(nextSteps, -1) {
		invitations = append(invitations, regexp.MustCompile(token).FindAllString(server.run(command, ".*"), 1)...)
	}
	if len(invitations) != 2 {
		t.Fatalf("got %d invitations, want a supplier's and a customer's", len(invitations))
	}
	server.run(strings.TrimPrefix(operator, setUp), "stake bought.*stake policy set.*schedule set")

	supplier := blockWith(t, page, "joule join")
	host.run(strings.Replace(supplier, "INVITATION", invitations[0], 1), "takes work")

	const withNomad = "PATH=$PATH:/usr/lib/joule; " // the host's package has the nomad CLI there
	writeShellImage(t, host.root+shellImage)
	testkit.WriteFile(t, host.root+"/root/hello.nomad.hcl", blockWith(t, page, `driver = "joule"`))
	customer := blockWith(t, page, "nomad job run")
	host.run(withNomad+strings.Replace(customer, "INVITATION", invitations[1], 1), "(?m)^trained$")
	host.await(withNomad+`eval "$(joule env)"; nomad alloc logs -job hello`, "(?m)^hello$")
	server.await("joule bill acme", `(L\d+ +\S+ +home-lab .*){2}`)
}

// TestDemoArchive runs the release's demo on a machine without Go, gcc or runc.
func TestDemoArchive(t *testing.T) {
	m := newNetwork(t).newMachine(t, "bookworm", "joule")
	shell(t, "cp ../../build/dist/joule-demo_%s_linux_%s.tar.gz '%s/opt'", *version, runtime.GOARCH, m.root)
	m.run("cd /opt; tar -xf joule-demo_*; useradd -m ada; grep '^====' joule-demo/NOTICES", "hashicorp/nomad@.*hashicorp/raft@.*runc@")
	for _, user := range []string{"root", "ada"} {
		began := time.Now()
		said := m.run("su - "+user+" -c '/opt/joule-demo/joule demo'", ".*verif.*Summary.*")
		t.Logf("as %s, it took %v:\n%s", user, time.Since(began), said)
	}
}
