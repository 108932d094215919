package command

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
)

// DefaultAddr is the settlement server spoken to unless --addr says otherwise.
const DefaultAddr = "http://127.0.0.1:7433"

// keyBytes is the length of a fresh idempotency key, before hex.
const keyBytes = 16

// Client is what commands need of a settlement server. Its errors are those of
// settlement/client.
type Client interface {
	joulev1connect.SettlementServiceClient
}

// Deps is everything a command reaches outside itself. Out and Err are
// required; a command whose Run function is nil isn't offered.
type Deps struct {
	In  io.Reader // nil: empty
	Out io.Writer // results only
	Err io.Writer // errors and hints

	// Version is printed by --version.
	Version string
	// CacheDir keeps the servers that commands learn of; "": they ask --addr alone.
	CacheDir string
	// ConfigDir keeps the contexts of login; "": there are none.
	ConfigDir string
	// Ask and AskSecret read a line from the person at the terminal, the latter without
	// echo; nil: nobody is there.
	Ask, AskSecret func(ctx context.Context, prompt string) (string, error)

	// NewKey makes a fresh idempotency key; nil: 16 random bytes in hex.
	NewKey func() string
	// NewToken makes an access token; nil: access.New.
	NewToken func(name string, role access.Role, subject string) (secret string, t access.Token, err error)
	// Recover makes the servers in peersFile, or with "" this one alone, the
	// whole cluster of a stopped server.
	Recover func(configPath, peersFile string) (*Recovery, error)
	// Backup reads what a backup says of itself, and with verify checks it.
	Backup func(path string, verify bool) (*Backup, error)

	// RunServer runs a settlement server until ctx ends; with check it only
	// reads and validates the configuration.
	RunServer func(ctx context.Context, configPath string, check bool) error
	// FoundCluster writes the state of a new cluster of one server into its data directory.
	FoundCluster func(ctx context.Context, configPath string) error
	// RunHostd runs a host's daemon until ctx ends; with check it only reads and
	// validates the configuration and what that points to.
	RunHostd func(ctx context.Context, configPath string, check bool) error
	// RunRelay carries users' connections to this host's tasks until ctx ends or another
	// one has taken over.
	RunRelay func(ctx context.Context, configPath string, check bool) error
	// RunGateway runs a gateway until ctx ends; with check it only reads and
	// validates the configuration.
	RunGateway func(ctx context.Context, configPath string, check bool) error
	// RunCashier is the same for a cashier.
	RunCashier func(ctx context.Context, configPath string, check bool) error
	// Browse opens a link in a browser, if there is one; it may be nil.
	Browse func(link string)
	// RunJob has Nomad run a command to its end, and returns its exit code. Detached it only
	// submits it, and returns the job's name.
	RunJob func(ctx context.Context, o JobOptions) (name string, exit int, err error)
	// Join makes this machine a host, and Leave undoes that.
	Join, Leave func(context.Context, JoinOptions) (*joulev1.JoinedHost, error)
	// HostCluster returns the servers and their authority if this machine is a host; it may be nil.
	HostCluster func() (servers []string, caFile string)
	// RunDoctor examines this machine as a host. A report with failures is not
	// an error.
	RunDoctor func(ctx context.Context, configPath string, timeout time.Duration) (*DoctorReport, error)
	// RunDev runs everything on this machine until ctx ends. It parses its own
	// flags.
	RunDev func(ctx context.Context, args []string) error
	// RunDemo runs the demo. It parses its own flags.
	RunDemo func(ctx context.Context, args []string) error
	// RunAudit audits a journal directory. A report with findings is not an
	// error.
	RunAudit func(ctx context.Context, dir, archive string) (*AuditReport, error)
	// CreateCA and CreateCert make certificates; both are given or neither.
	CreateCA   func(CertificateOptions) (*Certificate, error)
	CreateCert func(CertificateOptions) (*Certificate, error)
	// Hostd makes a client of this machine's daemon by its configuration.
	Hostd func(configPath string) (Hostd, error)
	// PublicKey returns the host key of a host's daemon by its configuration,
	// creating the key where there is none.
	PublicKey func(configPath string) (ed25519.PublicKey, error)
}

// Main runs the command line args (the program's name first), prints an error
// with its hints to deps.Err and returns the exit code.
func Main(ctx context.Context, deps Deps, args []string) int {
	err := Run(ctx, deps, args)
	printError(deps.Err, err)
	return ExitCode(err)
}

// Run runs the command line args (the program's name first). Flags may stand
// before or after arguments, and global flags anywhere.
func Run(ctx context.Context, deps Deps, args []string) error {
	app := App(deps)
	app.Setup()
	return app.RunContext(ctx, arrange(app, args))
}

// App returns the command tree. Its own Run takes flags before arguments only;
// use the package's Run.
func App(deps Deps) *cli.App {
	if deps.NewKey == nil {
		deps.NewKey = randomKey
	}
	if deps.In == nil {
		deps.In = strings.NewReader("")
	}
	if deps.NewToken == nil {
		deps.NewToken = access.New
	}
	commands := (&builder{deps: deps}).commands()
	app := &cli.App{
		Name:                  "joule",
		Usage:                 "one cloud from many suppliers' machines, billed exactly",
		UsageText:             "joule [global flags] COMMAND [flags] [ARGUMENT…]",
		Version:               deps.Version,
		Writer:                deps.Out,
		ErrWriter:             deps.Err,
		HideHelpCommand:       true,
		CustomAppHelpTemplate: fmt.Sprintf(appHelp, commandsHelp(commands)) + exitHelp(),
		ExitErrHandler:        func(*cli.Context, error) {}, // Main exits, once
		OnUsageError:          usageFault,
		Flags:                 globalFlags(),
		Commands:              commands,
		Action: func(c *cli.Context) error {
			if c.Args().Present() {
				return unknownCommand(c.Args().First(), c.App.Name, c.App.Commands)
			}
			_, err := io.WriteString(deps.Out, welcome)
			return err
		},
	}
	return app
}

func (b *builder) commands() []*cli.Command {
	cmds := []*cli.Command{
		b.customer(), b.pay(), b.deposit(), b.withdraw(), b.bill(), b.balance(), b.statement(),
		b.spend(), b.earnings(), b.report(), b.invoice(), b.notify(),
		b.supplier(), b.host(), b.offer(), b.invite(), b.join(), b.leave(), b.lease(), b.pool(), b.service(), b.capacity(),
		b.rate(), b.mint(), b.policy(), b.stake(), b.fine(), b.correction(), b.refund(), b.debt(), b.budget(),
		b.approve(), b.auditLog(), b.access(), b.login(), b.logout(), b.status(), b.errors(),
		b.mcp(), b.whoami(), b.version(), b.completion(), completeCommand(),
		unlisted("log", b.auditLog()), unlisted("invitation", b.invitation()), unlisted("token", b.token()),
	}
	cmds = append(b.appCommands(), cmds...)
	if b.deps.RunAudit != nil {
		cmds = append(cmds, b.audit())
	}
	if b.deps.RunJob != nil {
		cmds = append(cmds, b.run())
	}
	if b.deps.RunServer != nil {
		cmds = append(cmds, b.server())
	}
	if b.deps.RunGateway != nil {
		cmds = append(cmds, b.gateway())
	}
	if b.deps.RunCashier != nil {
		cmds = append(cmds, b.cashier())
	}
	cmds = append(cmds, b.operator())
	if b.deps.CreateCA != nil {
		cmds = append(cmds, b.tls())
	}
	if b.deps.RunHostd != nil {
		cmds = append(cmds, b.hostd())
	}
	if b.deps.RunRelay != nil {
		cmds = append(cmds, b.relay())
	}
	if b.deps.Hostd != nil {
		cmds = append(cmds, b.task(), b.pause(), b.resume())
	}
	if b.deps.RunDoctor != nil {
		cmds = append(cmds, b.doctor())
	}
	if b.deps.RunDev != nil {
		cmds = append(cmds, b.passThrough("dev", "run everything on this machine until Ctrl-C", b.runDev))
	}
	if b.deps.RunDemo != nil {
		cmds = append(cmds, b.passThrough("demo", "run a job, and show its bill, a failover and a fine", b.deps.RunDemo))
	}
	return cmds
}

func globalFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "addr", Value: DefaultAddr, EnvVars: variable("JOULE_ADDR"),
			Usage: "settlement server's `URL`"},
		&cli.StringFlag{Name: "ca-file", EnvVars: variable("JOULE_CA_FILE"),
			Usage: "`FILE` with the certificates to trust, PEM; the system's if unset"},
		&cli.StringFlag{Name: "token-file", EnvVars: variable("JOULE_TOKEN_FILE"),
			Usage: "`FILE` with the token that says who you are; none is needed on the machine of a server without tokens"},
		&cli.StringFlag{Name: "context", EnvVars: variable("JOULE_CONTEXT"), Usage: "take those three from the login saved as `NAME`; default: the current one, unless an address is given"},
		&cli.StringFlag{Name: "ssh-key", EnvVars: variable("JOULE_SSH_KEY"), Usage: "`FILE` with the key that signs orders, if ssh-agent lacks it; default ~/.ssh/id_ed25519"},
		&cli.StringFlag{Name: "consistency", Value: "default", EnvVars: variable("JOULE_CONSISTENCY"),
			Usage: "how fresh what is read must be, a `WORD`: stale (what this server has, even alone), default (what the leader has) or consistent (and a majority says that it leads)"},
		&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Value: "text", EnvVars: variable("JOULE_OUTPUT"),
			Usage: "`FORMAT` of results: text or json"},
		&cli.StringFlag{Name: "timeout", Value: "10s", EnvVars: variable("JOULE_TIMEOUT"),
			Usage: "how long to wait for the server, a `DURATION`"},
	}
}

// variable is a flag's environment variable; an empty one counts as unset, as
// everywhere in a shell, while urfave/cli would take it for a value.
func variable(name string) []string {
	if v, found := os.LookupEnv(name); found && v == "" {
		return nil
	}
	return []string{name}
}

func randomKey() string {
	var b [keyBytes]byte
	rand.Read(b[:]) // never fails: crypto/rand ends the process instead
	return hex.EncodeToString(b[:])
}

const globalHelp = `
GLOBAL FLAGS:
   --addr URL, --ca-file FILE, --token-file FILE, --output text|json, --timeout DURATION; see joule --help
`

const appHelp = `NAME:
   {{template "helpNameTemplate" .}}

USAGE:
   {{.UsageText}}

   Flags may stand before or after arguments; after -- everything is an argument.

%sGLOBAL FLAGS:{{template "visibleFlagTemplate" .}}
`

const leafHelp = `NAME:
   {{template "helpNameTemplate" .}}

USAGE:
   {{.HelpName}}{{if .VisibleFlags}} [flags]{{end}}{{if .ArgsUsage}} {{.ArgsUsage}}{{end}}{{if .Description}}

   {{wrap .Description 3}}{{end}}

FLAGS:{{template "visibleFlagTemplate" .}}
`

const groupHelp = `NAME:
   {{template "helpNameTemplate" .}}

USAGE:
   {{.HelpName}} COMMAND [flags] [ARGUMENT…]

COMMANDS:{{template "visibleCommandTemplate" .}}
`

// exitHelp prints the table of exit codes for --help.
func exitHelp() string {
	s := "\nEXIT CODES:\n"
	for _, e := range exits() {
		s += fmt.Sprintf("   %d  %s\n", e.code, e.meaning)
	}
	return s
}
