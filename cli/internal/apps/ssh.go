package apps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/sync/errgroup"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/remote"
	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/internal/sleep"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const (
	// sshDomain ends the host names that ssh passes to `joule ssh --stdio`.
	sshDomain = ".joule"

	editorWarning = "a remote editor such as VS Code lets the task's host run code on this machine: use one only with --only-suppliers that you trust"

	sshConfig = `# Warning: %s.
Host *%s
  ProxyCommand %s
  # The server is that command, on this machine. It logs in with your Joule token.
  StrictHostKeyChecking no
  UserKnownHostsFile /dev/null
  LogLevel ERROR
  ForwardAgent no
  ForwardX11 no
  Ciphers aes128-gcm@openssh.com
`
)

func sshCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{Name: "ssh", Usage: "open a shell in a run or an app, or connect ssh, scp, rsync and editors to it", Args: []string{"[NAME]", "[COMMAND…]"}, Run: runSSH,
		Description: "As with ssh, the image's shell runs COMMAND. The image needs no SSH server. Example: joule ssh --config >> ~/.ssh/config; scp train-7.joule:/out/model .",
		Flags: []cli.Flag{frame.SwitchFlag("config", "print the lines for ~/.ssh/config with which ssh reaches NAME.joule"),
			frame.SwitchFlag("stdio", "serve SSH on standard input and output, as ssh's ProxyCommand"), frame.CustomerFlag()}})
}

func forwardCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{Name: "forward", Usage: "forward ports of this machine to a run or an app, until Ctrl-C", Args: []string{"NAME", "PORT", "[PORT…]"}, Run: runForward,
		Description: "PORT is the task's port, or LOCAL:PORT. Listens on 127.0.0.1, and on a free port if LOCAL is 0. Example: joule forward train-7 8888 16006:6006",
		Flags:       []cli.Flag{frame.CustomerFlag()}})
}

func runSSH(in *frame.Invocation) error {
	config, stdio := in.CLI.Bool("config"), in.CLI.Bool("stdio")
	switch {
	case config && (stdio || len(in.Args) > 0):
		return frame.Invalidf("the lines work for every NAME.joule", "--config: takes no NAME, and no --stdio")
	case config:
		return printSSHConfig(in)
	case len(in.Args) == 0:
		return frame.Invalidf(hintApps, "NAME: missing")
	case stdio && len(in.Args) > 1:
		return frame.Invalidf("", "--stdio: takes no COMMAND (got %q)", frame.Short(in.Args[1]))
	}
	in.Args[0] = strings.TrimSuffix(in.Args[0], sshDomain)
	return withRemote(in, func(ctx context.Context, task remote.Task) error {
		if !stdio {
			return attachTo(in, task, app.Session{Command: remote.Command(batchinit.Shell, in.Args[1:]...)})
		}
		key, err := remote.HostKey(in.Deps.ConfigDir)
		if err != nil {
			return err
		}
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // handing each packet from thread to thread costs more than it gains
		err = task.ServeSSH(ctx, in.Deps.In, in.Deps.Out, key)
		return cmp.Or(lostTask(ctx), err)
	})
}

const (
	exitKilled       = 137 // by SIGKILL
	exitDisconnected = 255 // as for ssh
	// taskEndLag is how long the servers may take to learn of a task's end.
	taskEndLag = 3 * time.Second
)

// withRemote runs do with the task that the first argument names. If that task ends, so do ctx and the task's commands.
func withRemote(in *frame.Invocation, do func(context.Context, remote.Task) error) error {
	return withTask(in, func(nomad *app.Client, target app.Session) error {
		user, stop := untilHangUp(in.CLI.Context) // ssh sends SIGHUP when it ends
		defer stop()
		alive, end := context.WithCancelCause(user)
		defer end(nil)
		go func() { end(disconnected(nomad.AwaitTaskEnd(alive, target))) }()
		exec := remote.Task(func(ctx context.Context, s app.Session) (int, error) {
			s.Allocation, s.Task = target.Allocation, target.Task
			return nomad.Exec(ctx, s)
		}).ThroughGateway(func() []*joulev1.Gateway { return listGateways(in) })

		return do(alive, func(ctx context.Context, s app.Session) (int, error) { return runWhileAlive(ctx, alive, exec, s) })
	})
}

// runWhileAlive runs a command. A command that the task's end has killed gets no exit code.
func runWhileAlive(ctx, alive context.Context, exec remote.Task, s app.Session) (int, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(alive, cancel)()
	exit, err := exec(ctx, s)
	_, execFailed := errors.AsType[*app.Error](err)
	if exit == exitKilled || execFailed {
		sleep.For(ctx, taskEndLag) // the task's end may be the cause
	}
	switch {
	case err == nil && exit != exitKilled:
		return exit, nil
	case lostTask(alive) != nil:
		return 0, lostTask(alive)
	case err != nil && !execFailed && ctx.Err() == nil:
		return 0, disconnected(err)
	}
	return exit, err
}

// lostTask returns an error if a context of withRemote has ended because of its task, and not because of the user.
func lostTask(ctx context.Context) error {
	if fault, lost := errors.AsType[*frame.Fault](context.Cause(ctx)); lost {
		return fault
	}
	return nil
}

func disconnected(why error) error {
	return &frame.Fault{Code: exitDisconnected, Cause: fmt.Errorf("connection closed: %w", why)}
}

// listGateways returns none if the servers don't say, since Nomad's exec needs no gateway.
func listGateways(in *frame.Invocation) []*joulev1.Gateway {
	payer, err := in.Customer()
	if err != nil {
		return nil
	}
	resp, _ := frame.Call(in, frame.Client.ListServices, &joulev1.ListServicesRequest{Customer: payer.Name})
	return resp.GetGateways()
}

// printSSHConfig names this program by its path, and repeats the flags that choose the cluster, since an editor starts
// ssh without the shell's variables.
func printSSHConfig(in *frame.Invocation) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	words := []string{program, "ssh", "--stdio"}
	for _, flag := range []string{"context", "addr", "ca-file", "token-file", "customer"} {
		value := in.CLI.String(flag)
		if !in.CLI.IsSet(flag) || value == "" {
			continue
		}
		if strings.HasSuffix(flag, "-file") {
			value, err = filepath.Abs(value)
		}
		if err != nil {
			return err
		}
		words = append(words, "--"+flag, value)
	}
	command, err := proxyCommand(words)
	if err != nil {
		return err
	}
	in.Hint(editorWarning)
	return in.Value(map[string]string{"proxy_command": command}, func(w io.Writer) error {
		_, err := fmt.Fprintf(w, sshConfig, editorWarning, sshDomain, command)
		return err
	})
}

// proxyCommand quotes words in the one way that Unix shells and Windows both read.
func proxyCommand(words []string) (string, error) {
	var line strings.Builder
	for _, word := range words {
		if strings.ContainsAny(word, "\"$`\r\n") {
			return "", frame.Invalidf("", "--config: %q has characters that a ProxyCommand can't hold", frame.Short(word))
		}
		if strings.ContainsAny(word, ` \'&;|<>()[]*?#~!`) {
			word = `"` + word + `"`
		}
		line.WriteString(strings.ReplaceAll(word, "%", "%%") + " ")
	}
	return line.String() + "%n", nil
}

// portPair is a port of this machine, and the task's port that it leads to.
type portPair struct{ local, task uint64 }

func readPortPair(text string) (p portPair, err error) {
	const portMax = 65535
	local, task, found := strings.Cut(text, ":")
	if !found {
		task = local
	}
	p.task, err = frame.ParseUint("PORT", task, 1, portMax)
	if err != nil {
		return p, err
	}
	p.local, err = frame.ParseUint("LOCAL", local, 0, portMax)
	return p, err
}

func runForward(in *frame.Invocation) error {
	var pairs []portPair
	for _, text := range in.Args[1:] {
		pair, err := readPortPair(text)
		if err != nil {
			return err
		}
		pairs = append(pairs, pair)
	}
	return withRemote(in, func(ctx context.Context, task remote.Task) error {
		group, serving := errgroup.WithContext(ctx)
		for _, pair := range pairs {
			l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", pair.local))
			if err != nil {
				return frame.Failf(frame.ExitConflict, fmt.Sprintf("0:%d takes a free port", pair.task), "%v", err)
			}
			group.Go(func() error {
				return task.Forward(serving, l, fmt.Sprint("localhost:", pair.task), func(err error) { in.Hint("port %d: %v", pair.task, err) })
			})
			err = in.Value(map[string]any{"address": l.Addr().String(), "port": pair.task}, func(w io.Writer) error {
				_, err := fmt.Fprintf(w, "%s leads to port %d of %s\n", l.Addr(), pair.task, in.Arg(0))
				return err
			})
			if err != nil {
				return err
			}
		}
		err := group.Wait()
		return cmp.Or(lostTask(ctx), err)
	})
}
