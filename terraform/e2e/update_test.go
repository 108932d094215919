package e2e

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// machineScript stands in for ssh. Each machine is a mount namespace, whose /etc is an overlay.
const machineScript = `#!/bin/sh
export MACHINE="$DIR/${1#*@}"
exec nsenter -m -t "$(cat "$MACHINE/holder")" sh -c "$2"
`

// systemctlScript runs joule-server, and notes each restart.
const systemctlScript = `#!/bin/sh
case $1 in stop | restart)
  [ ! -e "$MACHINE/pid" ] || { kill "$(cat "$MACHINE/pid")"; rm "$MACHINE/pid"; flock "$MACHINE/lock" true; }
esac
[ "$1" = restart ] || exit 0
basename "$MACHINE" >>"$DIR/restarts"
flock -F "$MACHINE/lock" joule server -config /etc/joule/server.hcl </dev/null >>"$MACHINE/log" 2>&1 &
echo $! >"$MACHINE/pid"
`

// machine makes one with a blank disk, and returns what runs a command there.
func machine(t *testing.T, dir, name string, env []string) (run func(command string) string) {
	home := filepath.Join(dir, name)
	holder := exec.Command("unshare", "-m", "sh", "-ec", `mkdir -p "$0/etc"; cd "$0"; truncate -s 1G disk; mount -t tmpfs none etc; mkdir etc/upper etc/work
mount -t overlay none -o lowerdir=/etc,upperdir=etc/upper,workdir=etc/work /etc; mkdir -p /etc/systemd/system; echo $$ >holder; echo; exec sleep 900`, home)
	holder.Stderr = t.Output()
	ready, err := holder.StdoutPipe()
	if err == nil {
		err = holder.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = holder.Process.Kill(), holder.Wait() })
	if _, err := ready.Read(make([]byte, 1)); err != nil {
		t.Skip("needs root, mount namespaces and overlays")
	}
	run = func(command string) string {
		ssh := exec.Command(filepath.Join(dir, "ssh"), name, command)
		ssh.Env = env
		out, _ := ssh.CombinedOutput()
		return strings.TrimSpace(string(out))
	}
	t.Cleanup(func() { run("systemctl stop") })
	return run
}

// Three real servers get changed settings one after the other, none while another is away, and
// keep their ledger when they get disks of their own.
func TestServersAreUpdatedInTurn(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	joule(t, dir, "--version")
	for name, text := range map[string]string{"ssh": machineScript, "systemctl": systemctlScript, "cloud-init": "#!/bin/sh\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	addrs := []string{reserve(t), reserve(t), reserve(t)}
	env := append(os.Environ(), "DIR="+dir, "PATH="+dir+":"+root(t, "bin")+":"+os.Getenv("PATH"),
		"JOULE_ADDR=http://"+addrs[2], "XDG_CACHE_HOME="+t.TempDir())
	on, servers := map[string]func(string) string{}, ""
	for i, name := range []string{"s1", "s2", "s3"} {
		_, api, _ := net.SplitHostPort(addrs[i])
		_, raft, _ := net.SplitHostPort(reserve(t))
		servers += fmt.Sprintf("%s = { address = \"127.0.0.1\", api_port = %s, raft_port = %s, data_dir = \"%[4]s/data\", data_disk = var.disks ? \"%[4]s/disk\" : null }\n", name, api, raft, filepath.Join(dir, name))
		on[name] = machine(t, dir, name, env)
	}
	w := newWorkspace(t, map[string]string{"main.tf": `
variable "level" { default = "info" }
variable "disks" { default = false }
module "settlement" {
  source        = "MODULES/settlement"
  nomad         = "http://` + reserve(t) + `"
  more_config   = "log_level = \"${var.level}\""
  ready_timeout = 15
  servers = {
` + servers + `}
}
module "update" {
  source  = "MODULES/update"
  ssh     = "ssh"
  scripts = module.settlement.update
  logins  = { for name in keys(module.settlement.urls) : name => "root@${name}" }
}
`})
	w.env = env
	restarted := func(want string) {
		t.Helper()
		if got := on["s1"](`echo $(cat "$DIR/restarts"); : >"$DIR/restarts"`); got != want {
			t.Errorf("restarted were %q, want %q", got, want)
		}
	}
	w.apply()
	restarted("s1 s2 s3")
	for deadline := time.Now().Add(time.Minute); !strings.Contains(on["s1"]("joule supplier create west-dc; joule balance west-dc"), "supplier/west-dc"); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("no cluster: %s", on["s1"](`joule balance west-dc; cat "$MACHINE/log"`))
		}
	}

	w.refuses("apply -no-color -auto-approve -var level=loud", "log_level")
	on["s2"]("systemctl stop")
	w.refuses("apply -no-color -auto-approve -var level=warn", "s1 is left as it is")
	restarted("")
	on["s2"]("systemctl restart")
	w.must("apply", "-no-color", "-auto-approve", "-var", "level=warn")
	restarted("s2 s1 s2 s3")
	if got := on["s3"]("grep log_level /etc/joule/server.hcl"); got != `log_level = "warn"` {
		t.Errorf("s3 has %q", got)
	}

	if exec.Command("losetup", "-f").Run() != nil {
		t.Skip("the rest needs loop devices")
	}
	w.must("apply", "-no-color", "-auto-approve", "-var", "disks=true")
	for _, run := range on { // as new machines would: only the disks are left
		run(`systemctl stop; umount "$MACHINE/data" && rm -r "$MACHINE/data" /etc/joule`)
	}
	w.must("apply", "-no-color", "-auto-approve", "-var", "disks=true", "-var", "level=warn")
	if got := on["s3"](`mountpoint "$MACHINE/data" && for i in $(seq 30); do joule balance west-dc && break; sleep 1; done`); !strings.Contains(got, "supplier/west-dc") {
		t.Errorf("the ledger after all that: %s", got)
	}
}
