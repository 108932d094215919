package devcluster

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/joulecloud/joule/jobs"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Default addresses of a development cluster: those that the joule and nomad
// commands use when they are told nothing.
const (
	devSettlementAddr = "127.0.0.1:7433"
	devNomadAddr      = "127.0.0.1:4646"
)

// Preferred addresses of its gateway and registry. Browsers and curl take every name below
// localhost for this machine.
const (
	devGatewayAddr  = "127.0.0.1:7480"
	devRegistryAddr = "127.0.0.1:7450"
	devDomain       = "localhost"
)

// preferred returns addr if it is free, or else another port.
func preferred(addr string) (string, error) {
	if free, err := address(addr); err == nil {
		return free, nil
	}
	return address("")
}

// startLimit bounds how long a development cluster may take to start.
const startLimit = 2 * time.Minute

// deployHint takes the joule command and an image.
const deployHint = `put an image online:

  %s deploy %s

or `

// devHints takes a sign-in link, the joule and nomad commands, a job's file, and deployHint.
const devHints = `open the dashboard (the link works once; "%[2]s login --web" prints another):

  %[1]s&next=/customers/acme

then, in another terminal, %[5]sstart a job, and watch its cost:

  %[3]s job run %[4]s
  %[2]s bill acme
  %[2]s lease explain L1

Ctrl-C stops everything.
`

// devOptions are the flags of `joule dev`.
type devOptions struct {
	Programs
	settlement, nomad string // addresses
	servers, hosts    int
	tokens, acls      bool
	registries        []string
	welcome           bool
}

func parseDevOptions(args []string, out io.Writer) (*devOptions, error) {
	o := &devOptions{}
	fs := flag.NewFlagSet("joule dev", flag.ContinueOnError)
	fs.StringVar(&o.settlement, "listen", "", "address of the settlement API (default "+devSettlementAddr+", or a free port if that is busy)")
	fs.StringVar(&o.nomad, "nomad-listen", "", "address of the Nomad API (default "+devNomadAddr+", or a free port if that is busy)")
	fs.IntVar(&o.servers, "servers", 1, "number of settlement servers: 1, 3 or 5")
	fs.IntVar(&o.hosts, "hosts", 2, fmt.Sprintf("number of hosts, each of another supplier: 1 to %d", devHostsMax))
	fs.BoolVar(&o.tokens, "tokens", false, "require a token for the settlement API")
	fs.BoolVar(&o.acls, "acls", false, "enable Nomad's ACLs")
	fs.Func("registry", "`address` of an additional registry that jobs may use, such as 127.0.0.1:5000; may be repeated", func(addr string) error {
		o.registries = append(o.registries, addr)
		return nil
	})
	fs.BoolVar(&o.welcome, "welcome", false, "internal: run as the sample image's program")
	o.Flags(fs)
	if err := ParseFlags(fs, args, out, "run a local cluster until Ctrl-C", "Starts a settlement server, Nomad, two hosts, a gateway, a registry and a bucket, and funds the customer acme. Example: joule dev --servers 3 --tokens"); err != nil {
		return nil, err
	}
	if fs.NArg() > 0 {
		return nil, fmt.Errorf("unexpected arguments: %q", fs.Args())
	}
	if o.servers < 1 || o.servers > 7 || o.servers == 2 {
		return nil, fmt.Errorf("-servers: want 1, 3, 5 or another number up to 7 but 2 (got %d)", o.servers)
	}
	if o.hosts < 1 || o.hosts > devHostsMax {
		return nil, fmt.Errorf("-hosts: want 1 to %d (got %d)", devHostsMax, o.hosts)
	}
	return o, nil
}

// devHostsMax bounds the memory and the start time: each host has a Nomad client and a hostd.
const devHostsMax = 16

// devHosts returns a cheap host and an expensive one, and then further cheap ones.
func devHosts(count int) []HostSpec {
	hosts := TwoHosts()
	hosts[0].Offer = &joulev1.Prices{BaseNusdPerHour: 360_000_000, CpuNusdPerHour: 40_000_000, MemoryNusdPerHour: 5_000_000}
	hosts[1].Offer = &joulev1.Prices{BaseNusdPerHour: 900_000_000, CpuNusdPerHour: 90_000_000, MemoryNusdPerHour: 10_000_000}
	for i := 2; i < count; i++ {
		hosts = append(hosts, HostSpec{Name: fmt.Sprint("crowd-", i), Supplier: fmt.Sprint("home-lab-", i), Class: "crowd", Offer: hosts[0].Offer})
	}
	return hosts[:count]
}

// Dev runs a cluster, ready to take jobs of customer acme, until
// ctx ends; it is `joule dev`.
func Dev(ctx context.Context, args []string, out, _ io.Writer) error {
	o, err := parseDevOptions(args, out)
	if err != nil {
		return err
	}
	if o.welcome {
		return serveWelcome(ctx, out)
	}
	if err := o.Resolve(); err != nil {
		return err
	}
	return o.Supervise(ctx, "joule-dev-", func(dir string) error { return o.run(ctx, dir, out) })
}

func (o *devOptions) run(ctx context.Context, dir string, out io.Writer) (err error) {
	o.SayReduced(out)
	if o.Reduced != "" && !o.acls {
		say(out, "Any user of this machine can submit such a task. On a shared machine, add --acls and --tokens.\n")
	}
	started := time.Now()
	startCtx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	hosts := devHosts(o.hosts)
	bucket := o.startBucket(startCtx, dir)
	defer func() { err = errors.Join(err, bucket.close()) }()
	volumes, err := ServeVolumes(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, volumes.Close()) }()
	for i := range hosts {
		hosts[i].ClientExtra = cniPath(cniDirs)
		hosts[i].AllowNetwork = bucket.addr
	}
	var gateway, registry string
	for usual, addr := range map[string]*string{devSettlementAddr: &o.settlement, devNomadAddr: &o.nomad, devGatewayAddr: &gateway, devRegistryAddr: &registry} {
		if *addr != "" {
			continue
		}
		*addr, err = preferred(usual)
		if err != nil {
			return err
		}
	}
	served, err := serveRegistry(registry, filepath.Join(dir, "registry"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, served.Close()) }()
	c, err := Start(startCtx, Config{
		Dir: dir, LogDir: filepath.Join(dir, "logs"), Programs: o.Programs, Hosts: hosts, Registries: append(o.registries, registry, "*"),
		Servers: o.servers, Tokens: o.tokens, NoACLs: !o.acls, SettlementAddr: o.settlement, NomadAddr: o.nomad,
		HeartbeatGrace: 87600 * time.Hour, // as in production
		GatewayDomain:  devDomain, GatewayAddr: gateway, Out: out, Reachable: append(strings.Fields(bucket.local), volumes.Addr), ServerExtra: loopbackBuckets + volumes.Block,
	})
	if err != nil && ctx.Err() != nil {
		return errors.New("the cluster's start was interrupted")
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Stop()) }()
	image := registry + "/welcome"
	if err := errors.Join(c.Seed(startCtx), pushWelcome(startCtx, image, o.Joule)); err != nil {
		return err
	}
	_, _ = fmt.Fprintf(out, "\nready after %.1f s\n\n  settlement  %s\n  Nomad       %s  (a web page as well)\n  gateway     http://%s\n  registry    %s\n  bucket      %s\n  logs        %s\n\n",
		time.Since(started).Seconds(), c.SettlementURL(), c.NomadURL(), gateway, registry, bucket.hint, c.cfg.LogDir)
	if err := o.printHints(startCtx, c, image, out); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		say(out, "\nstopping")
		return nil
	case s := <-c.serverEnded():
		return fmt.Errorf("settlement server %s ended; the end of its log:\n%s", s.name, s.tail())
	case <-c.Nomad.Done():
		return fmt.Errorf("the Nomad server ended; the end of its log:\n%s", c.Nomad.tail())
	}
}

// printHints prints the first commands to try, with the variables that this cluster needs.
func (o *devOptions) printHints(ctx context.Context, c *Cluster, image string, out io.Writer) error {
	env := ""
	if o.settlement != devSettlementAddr {
		env = "JOULE_ADDR=" + c.SettlementURL() + " "
	}
	if o.tokens {
		env += "JOULE_TOKEN_FILE=" + c.TokenFile() + " "
	}
	nomadEnv := "NOMAD_ADDR=" + c.SettlementURL() + " "
	if o.tokens {
		nomadEnv += "NOMAD_TOKEN=$(cat " + c.TokenFile() + ") "
	}
	if o.acls {
		say(out, "Nomad's own address is for its operator: NOMAD_ADDR=%s NOMAD_TOKEN=%s nomad node status\n", c.NomadURL(), c.NomadToken)
	}
	job := filepath.Join("jobs", jobs.ClockFile)
	if _, err := os.Stat(job); err != nil { // not in a checkout
		job, err = jobs.Write(jobs.ClockFile, c.cfg.Dir)
		if err != nil {
			return err
		}
	}
	link, err := run(ctx, c.Env(), o.Joule, "login", "--web")
	if err != nil {
		return err
	}
	if _, err := exec.LookPath("iptables"); err != nil || cniPath(cniDirs) == "" {
		image += " --network none    # apps reach the internet only with containernetworking-plugins and iptables"
	}
	deploy := ""
	if o.Reduced == "" {
		deploy = fmt.Sprintf(deployHint, env+short(o.Joule), image)
	}
	_, _ = fmt.Fprintf(out, devHints, trimSpace(link), env+short(o.Joule), nomadEnv+short(o.Nomad), job, deploy)
	return nil
}

// cniDirs are where CNI's plugins are: Nomad's default, then Debian's.
var cniDirs = []string{"/opt/cni/bin", "/usr/lib/cni"}

// cniPath tells a Nomad client where the plugins are that groups with a network
// of their own need. Without any, Nomad's default stands.
func cniPath(dirs []string) string {
	for _, dir := range dirs {
		if _, err := os.Stat(filepath.Join(dir, "bridge")); err == nil {
			return fmt.Sprintf("  cni_path = %q\n", dir)
		}
	}
	return ""
}

// serverEnded gives the last settlement server once all of them have ended: one
// of several may be killed to see how the others go on.
func (c *Cluster) serverEnded() <-chan *Server {
	out := make(chan *Server, 1)
	go func() {
		for _, s := range c.Servers {
			<-s.Done()
		}
		out <- c.Servers[len(c.Servers)-1]
	}()
	return out
}

// Seed sets a rate, fills the treasury and makes customer acme with 5 USD.
func (c *Cluster) Seed(ctx context.Context) error {
	if _, err := c.API.SetRate(ctx, &joulev1.SetRateRequest{Key: "dev-rate", NusdPerJoule: 50_000_000}); err != nil {
		return err
	}
	if _, err := c.API.Mint(ctx, &joulev1.MintRequest{Key: "dev-mint", AmountNj: 1_000_000_000_000, Ref: "genesis"}); err != nil {
		return err
	}
	return c.CreateCustomer(ctx, "acme", 5_000_000_000)
}

// short is a path as a person in the working directory would type it.
func short(path string) string {
	wd, err := os.Getwd()
	if err != nil {
		return path
	}
	if rel, err := filepath.Rel(wd, path); err == nil && filepath.IsLocal(rel) {
		return rel
	}
	return path
}
