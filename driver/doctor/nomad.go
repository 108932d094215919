package doctor

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/joulecloud/joule/driver/internal/cni"
)

const pluginName = "nomad-driver-joule"

// nomadNewest is the newest version that Joule is tested with, nomadLeast the oldest.
const (
	nomadNewest = "1.11"
	nomadLeast  = "1.6"
)

// pluginDirs are where packages have Nomad look for plugins.
var pluginDirs = []string{"/var/lib/joule-nomad/plugins", "/opt/nomad/data/plugins", "/opt/nomad/plugins", "/var/lib/nomad/plugins", "/usr/lib/nomad/plugins"}

// agentSelf is what is used of /v1/agent/self.
type agentSelf struct {
	Config struct {
		PluginDir string
		Plugins   []agentPlugin
		Version   struct{ Version string }
		Client    struct{ Enabled bool }
	} `json:"config"`
	Stats struct {
		Client struct {
			NodeID string `json:"node_id"`
		} `json:"client"`
	} `json:"stats"`
}

type agentPlugin struct{ Name string }

func checkNomad(ctx context.Context, e *examination) {
	ctx, cancel := context.WithTimeout(ctx, e.opt.Timeout)
	defer cancel()
	e.checkNomadLink()
	if dir, missing := cni.Find(e.sys.Root); len(missing) > 0 && e.sys.exists(joinedNomadDir) {
		e.fail("CNI plugins", "install them there; containernetworking-plugins has them", "tasks with a network can't start: %s lacks %s", dir, strings.Join(missing, ", "))
	}
	var self agentSelf
	status, err := e.getNomad(ctx, "/v1/agent/self", &self)
	switch {
	case status == http.StatusForbidden && e.askServers(ctx):
		e.checkAllowlist()
		return
	case status == http.StatusForbidden:
		e.warn("agent", "set NOMAD_TOKEN to a token with agent:read and node:read", "%s asks for a token", e.opt.NomadAddr)
		e.checkWithoutToken()
		if !e.guessPlugin(ctx) {
			e.none("plugin", "not found in %s; whether the agent has another plugin_dir isn't known", strings.Join(pluginDirs, ", "))
		}
		return
	case err != nil:
		// An agent that hangs has used up ctx.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), e.opt.Timeout)
		defer cancel()
		e.failRefusedNode(ctx)
		e.failNoAgent(ctx, err)
		if !e.guessPlugin(ctx) {
			e.fail("plugin", e.link("PLUGIN_DIR")+"; "+e.configurePlugin(), "not found in %s", strings.Join(pluginDirs, ", "))
		}
		return
	}
	e.checkNomadVersion(self.Config.Version.Version)
	if !self.Config.Client.Enabled {
		e.fail("client", "set enabled = true in the client block of this agent's configuration", "this agent is not a client: it runs no tasks")
		return
	}
	if self.Config.PluginDir == "" {
		e.fail("plugin", "set plugin_dir in the agent's configuration", "the agent has no plugin_dir")
		return
	}
	e.checkPlugin(ctx, self.Config.PluginDir)
	n := e.getNode(ctx, self.Stats.Client.NodeID)
	if n == nil {
		return
	}
	e.checkDriver(n, e.checkScheduling(n), slices.ContainsFunc(self.Config.Plugins, func(p agentPlugin) bool { return p.Name == pluginName }))
	e.checkOtherDrivers(n)
	e.checkOfferedGPUs(n)
	e.checkReserved(n)
	if cluster := e.cluster(); cluster != nil && e.sys.exists(joinedNomadDir) {
		e.checkTestTask(ctx, cluster)
	}
}

func (e *examination) getNomad(ctx context.Context, path string, into any) (status int, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimRight(e.opt.NomadAddr, "/")+path, nil)
	if err != nil {
		return 0, err
	}
	if e.opt.NomadToken != "" {
		req.Header.Set("X-Nomad-Token", e.opt.NomadToken)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		why, _ := io.ReadAll(io.LimitReader(resp.Body, 200))
		return resp.StatusCode, fmt.Errorf("%s answers %s", e.opt.NomadAddr, strings.TrimSuffix(resp.Status+": "+strings.Join(strings.Fields(string(why)), " "), ": "))
	}
	if err := json.NewDecoder(resp.Body).Decode(into); err != nil {
		return resp.StatusCode, fmt.Errorf("%s%s: %w", e.opt.NomadAddr, path, err)
	}
	return resp.StatusCode, nil
}

func (e *examination) checkNomadVersion(version string) {
	switch {
	case version == "":
		e.warn("agent", "", "Nomad doesn't report its version")
	case older(version, nomadLeast):
		e.fail("agent", "upgrade Nomad to "+nomadNewest, "Nomad %s: at least %s is needed", version, nomadLeast)
	default:
		e.ok("agent", "Nomad %s at %s", version, e.opt.NomadAddr)
	}
}

// older compares versions such as "1.11.2" by their first two numbers.
func older(a, b string) bool {
	number := func(v string, i int) int {
		parts := strings.SplitN(v, ".", 3)
		if i >= len(parts) {
			return 0
		}
		n, _ := strconv.Atoi(parts[i]) // what is no number is old
		return n
	}
	if x, y := number(a, 0), number(b, 0); x != y {
		return x < y
	}
	return number(a, 1) < number(b, 1)
}

// link is the command that puts the plugin where the agent looks for it.
func (e *examination) link(dir string) string {
	return fmt.Sprintf("ln -sfn $(command -v %s) %s/", pluginName, dir)
}

// configurePlugin has the agent load the plugin: it skips those without a block in
// its configuration.
func (e *examination) configurePlugin() string {
	block := fmt.Sprintf("plugin %q { config { hostd_config = %q } }", pluginName, e.configFile())
	if e.sys.exists("/etc/nomad.d") {
		return fmt.Sprintf("echo '%s' > /etc/nomad.d/joule.hcl  # then restart the Nomad client", block)
	}
	return fmt.Sprintf("write %s into the agent's configuration, then restart the Nomad client", block)
}

// guessPlugin looks for the plugin where the agent can't be asked. false: it isn't
// where packages put it.
func (e *examination) guessPlugin(ctx context.Context) bool {
	for _, dir := range pluginDirs {
		if _, err := os.Lstat(e.sys.path(filepath.Join(dir, pluginName))); err == nil {
			e.checkPlugin(ctx, dir)
			return true
		}
	}
	return false
}

// checkPlugin looks at the plugin in the agent's plugin_dir.
func (e *examination) checkPlugin(ctx context.Context, dir string) {
	path := filepath.Join(dir, pluginName)
	info, err := e.sys.stat(path)
	if err != nil {
		advice := e.link(dir) + "  # then restart the Nomad client"
		if _, lerr := os.Lstat(e.sys.path(path)); lerr == nil {
			e.fail("plugin", advice, "%s is a broken symlink", path)
			return
		}
		e.fail("plugin", advice, "%s: not there", path)
		return
	}
	switch mode := info.Mode(); {
	case !mode.IsRegular() || mode&0o111 == 0:
		e.fail("plugin", "chmod 0755 "+path, "%s isn't executable (mode %v)", path, mode)
		return
	case mode.Perm()&0o022 != 0:
		e.fail("plugin", "chmod go-w "+path, "%s: runs as root, but is writable by others (mode %04o)", path, mode.Perm())
		return
	}
	if parent, err := e.sys.stat(dir); err == nil && parent.Mode().Perm()&0o022 != 0 {
		e.fail("plugin", "chmod go-w "+dir, "%s: others may put programs there that run as root (mode %04o)", dir, parent.Mode().Perm())
		return
	}
	version, err := e.sys.PluginVersion(ctx, e.sys.path(path))
	if err != nil {
		e.warn("plugin", "install it from the package of this program, then restart the Nomad client", "%s doesn't report its version: %v", path, err)
		return
	}
	if version != e.sys.Version {
		e.warn("plugin", "install both from one package, then restart the Nomad client", "%s is version %s, this program %s", path, version, e.sys.Version)
		return
	}
	e.ok("plugin", "%s", path)
}

// checkDriver asks what the agent's node says of the driver.
// open: Nomad schedules on the node. configured: its configuration has a block for the plugin.
func (e *examination) checkDriver(n *node, open, configured bool) {
	d, ok := n.Drivers["joule"]
	switch {
	case (!ok || !d.Detected) && !configured:
		e.fail("driver", e.configurePlugin(), "the node has no driver joule: the agent's configuration has no plugin %q block, and Nomad loads no plugin without one", pluginName)
	case !ok || !d.Detected:
		e.fail("driver", "restart the Nomad client; its log says why it didn't load "+pluginName, "the node has no driver joule")
	case e.paused():
		e.ok("driver", "it takes no tasks during the pause")
	case !d.Healthy:
		e.fail("driver", seeAbove+"about this machine, hostd and the servers", "unhealthy: %s", d.HealthDescription)
	case e.have && n.Attributes[hostAttribute] != "" && n.Attributes[hostAttribute] != e.cfg.Host:
		e.fail("driver", "set NOMAD_ADDR to this machine's Nomad client, and hostd_config in its plugin block to "+e.configFile(),
			"the agent's driver is that of host %s, not of %s", n.Attributes[hostAttribute], e.cfg.Host)
	case !open:
		e.ok("driver", "healthy")
	default:
		e.ok("driver", "healthy: Nomad places tasks on this host")
	}
	if v := n.Attributes["plugins.cni.version.bridge"]; v != "" {
		e.ok("bridge", "groups can have their own networks: CNI's bridge %s", v)
	} else {
		e.warn("bridge", `install containernetworking-plugins, set cni_path = "/usr/lib/cni" in the agent's client block and restart it`,
			"Nomad finds no CNI plugins: jobs that want a network aren't placed here")
	}
}
