package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/joulecloud/joule/tools/testneeds"
)

// systemctlScript notes what it is asked to change, and says of the unit what the
// test set.
const systemctlScript = `#!/bin/sh
case "$1" in
is-enabled) echo "$STATE"; [ "$STATE" = enabled ] ;;
is-active) [ "$ACTIVE" = yes ] ;;
enable|restart|start|reload)
	echo "$1" >> "$CALLS"
	case "$STATE" in masked) echo "Unit joule-hostd.service is masked." >&2; exit 1 ;; esac ;;
esac
`

// The package's scripts leave the unit as its admin wants it.
func TestPackageRespectsTheUnitsState(t *testing.T) {
	testneeds.Root(t)
	root, err := moduleRoot()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	files := filepath.Join(root, "tools/nfpm/files")
	for name, text := range map[string]string{"systemctl": systemctlScript, "joule": "#!/bin/sh\nexit \"$CODE\"\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range []struct {
		name, preinst, state, active string
		code                         string // hostd --check's
		want                         string
	}{
		{"first installation", "install", "disabled", "no", "0", "enable restart"},
		{"before it is configured", "install", "disabled", "no", "2", "enable"},
		{"masked before it", "install", "masked", "no", "0", ""},
		{"upgrade", "upgrade", "enabled", "yes", "0", "restart reload"},
		{"upgrade from before there was a relay", "upgrade", "enabled", "no", "0", "restart"},
		{"upgrade while the disk is full", "upgrade", "enabled", "yes", "1", "restart reload"},
		{"upgrade that can't use the configuration", "upgrade", "enabled", "yes", "2", ""},
		{"upgrade where it is disabled", "upgrade", "disabled", "no", "0", ""},
		{"upgrade where it is disabled and runs", "upgrade", "disabled", "yes", "0", "restart reload"},
		{"upgrade where it is masked", "upgrade", "masked", "no", "0", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			calls := filepath.Join(t.TempDir(), "calls")
			// Mounts of its own stand for a machine with systemd, whose files the scripts may change.
			cmd := exec.CommandContext(t.Context(), "unshare", "-m", "/bin/sh", "-ec", `
				mount -t tmpfs none /run
				mount -t tmpfs none /var/lib
				mkdir -p /run/systemd/system /var/lib/joule
				for dir in /usr/bin /etc /opt; do
					mkdir -p /run/upper$dir /run/work$dir
					mount -t overlay none -o lowerdir=$dir,upperdir=/run/upper$dir,workdir=/run/work$dir $dir
				done
				cp "$DIR/joule" /usr/bin/
				"$FILES/preinst" "$PREINST" 0.1.0
				"$FILES/postinst" configure 0.1.0
				test ! -e /run/joule-installs`)
			cmd.Env = []string{"PATH=" + dir + ":/usr/sbin:/usr/bin:/sbin:/bin", "DIR=" + dir, "FILES=" + files, "CALLS=" + calls,
				"PREINST=" + tt.preinst, "STATE=" + tt.state, "ACTIVE=" + tt.active, "CODE=" + tt.code}
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			got, _ := os.ReadFile(calls)
			if asked := strings.Join(strings.Fields(string(got)), " "); asked != tt.want {
				t.Errorf("systemctl was asked for %q, want %q", asked, tt.want)
			}
		})
	}
}
