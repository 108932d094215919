package apps

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/durations"
	"github.com/joulecloud/joule/internal/exitcode"
	"github.com/joulecloud/joule/internal/filetree"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/money"
	"github.com/joulecloud/joule/settlement/textfile"
)

func runCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "run", Usage: "run a command in a container on the cheapest host that has room", Args: []string{"IMAGE", "[COMMAND…]"},
		Description: "Submits a Nomad batch job. If no host fits, waits and shows what is missing. " +
			"Flags after COMMAND go to the command. Ctrl-C, a closed pipe or a closed terminal stops the job. The exit code is the command's, or 123 if output or files are incomplete, " +
			"124 at a time limit, 125 if something else stopped it. Example: joule run --memory 2GiB --gpu any python:3.13 -- python -c 'print(1)'",
		Flags: append(slices.Concat(runResources.flags(), accessFlags(), mountFlags(), frame.LocationFlags("anywhere")),
			frame.CustomerFlag(), entrypointFlag(), defaultCUDAFlag(), libraryFlag(),
			&cli.StringFlag{Name: "name", Usage: "job `NAME` (default: generated)"},
			&cli.StringFlag{Name: "namespace", Usage: "the customer's Nomad `NAMESPACE` (default: that of your token's customer, or NOMAD_NAMESPACE)"},
			&cli.StringFlag{Name: "gpu-model", Usage: "regular expression `PATTERN` for the GPU model, such as 'A100|H100'; replaces --gpu"},
			&cli.GenericFlag{Name: "env", Value: &frame.Verbatim{}, Usage: "environment variable, as `NAME=VALUE`; may be repeated"},
			&cli.StringFlag{Name: "label", Usage: "`LABEL` that groups runs, for joule runs, wait, retry, logs, stop and bill --job"},
			&cli.StringFlag{Name: "network", Usage: "network `MODE`: bridge (internet access), host or none (default bridge)"},
			frame.TextFlag("only-suppliers", "run only on hosts of the suppliers with these `NAMES`"), notSuppliersFlag(),
			&cli.BoolFlag{Name: "stdin", Aliases: []string{"i"}, Usage: "pass standard input to the command"},
			&cli.StringFlag{Name: "in", Usage: "`DIR` or s3://BUCKET/PREFIX to copy to /in before the command starts"},
			&cli.StringFlag{Name: "out", Usage: "`DIR` or s3://BUCKET/PREFIX to copy /out to after the command exits"},
			&cli.StringFlag{Name: "checkpoint", Usage: "`DIR` or s3://BUCKET/PREFIX for a copy of /checkpoint, from which the command resumes if its host is lost"},
			&cli.StringFlag{Name: "checkpoint-every", Value: "30s", Usage: "`TIME` between copies of /checkpoint, and between snapshots of volumes"},
			frame.TextFlag("bucket-secret", "the `NAME` of the secret with the key for s3:// URLs (default: the key in the AWS_ variables or the AWS profile, which is stored as a secret)"),
			&cli.StringFlag{Name: "time-limit", Usage: "stop the command after this `TIME`, such as 2h"},
			&cli.StringFlag{Name: "stop-idle", Usage: "save and stop the run when its GPUs, CPU and connections have been idle for this `TIME`, such as 30m"},
			&cli.StringFlag{Name: "max-wait", Usage: "maximum `TIME` to wait for the command to start"},
			&cli.StringFlag{Name: "log-buffer", Usage: "`MIB` of output that the host buffers until it is fetched (default 280)"},
			&cli.BoolFlag{Name: "detach", Usage: "return as soon as the job is submitted; joule logs NAME shows the output, and joule wait NAME the end and the results"},
		),
		Run: runJob,
	})
}

// submitted is the JSON output for a detached job.
type submitted struct {
	Job string `json:"job"`
}

func runJob(in *frame.Invocation) error {
	if in.JSON && in.Events == nil && !in.CLI.Bool("detach") {
		return frame.Invalidf("", "--output json: needs --detach, because standard output otherwise carries the command's output")
	}
	o := frame.JobOptions{JobSpec: frame.JobSpec{Image: in.Arg(0), Command: in.Args[1:], Name: in.CLI.String("name"), Namespace: in.Namespace(),
		Env: map[string]string{}, MaxPrice: map[string]string{}}, Detach: in.CLI.Bool("detach")}
	if err := readJobResources(in, &o); err != nil {
		return err
	}
	if err := readJobText(in, &o); err != nil {
		return err
	}
	readEntrypoint(in, &o.Entrypoint)
	if err := readJobTimes(in, &o); err != nil {
		return err
	}
	if err := readJobTransfers(in, &o); err != nil {
		return err
	}
	if err := checkBuckets(in, &o); err != nil {
		return err
	}
	o.Suppliers = app.List(in.CLI.String("only-suppliers"))
	if err := readNotSuppliers(in, o.Suppliers, &o.NotSuppliers); err != nil {
		return err
	}
	var err error
	o.Budget = in.CLI.String("budget")
	if o.Budget != "" {
		if o.Budget, err = usdText("--budget", o.Budget); err != nil {
			return err
		}
	}
	if err := readPrices(in.CLI.String("max-price"), o.MaxPrice); err != nil {
		return err
	}
	if o.MaxHourly, err = readMaxHourly(in); err != nil {
		return err
	}
	if o.Location, err = readLocation(in, o.Location); err != nil {
		return err
	}
	if err := fitRun(in, &o); err != nil {
		return err
	}
	if err := in.CheckNomadLogin(); err != nil {
		return err
	}
	err = quoteRun(in, &o)
	if err != nil && !o.Location.Anywhere() { // only the quote shows that the servers keep the run there
		return err
	}
	if err != nil {
		in.Hint("the hosts' prices are unknown, so the run gets no default price cap: %v", err)
	}
	serverAnswers := err == nil
	if err := findNamespace(in, &o, serverAnswers); err != nil {
		return err
	}
	if err := readJobAccess(in, &o); err != nil {
		return err
	}
	o.KeepOutput, o.Detached = o.Detach, o.Detach
	o.InSkip, err = chooseFiles(in, "--in", o.In, true)
	if err != nil {
		return err
	}
	if isLocalDir(o.Checkpoint) {
		surveyFiles(o.Checkpoint, filetree.OneOf(nil)).warnOfLostFiles(in, "--checkpoint")
	}
	warnOfRepeatedFlags(in)
	if err := provideVolumes(in, &o, serverAnswers); err != nil {
		return err
	}
	afterRun, err := routeResults(in, &o, serverAnswers)
	if err != nil {
		return err
	}
	if in.CLI.IsSet(functionFlag) {
		if err := prepareCall(in, &o); err != nil {
			return err
		}
	}
	o.Events = in.Events
	o.WhyHeld = func(name string) string { return whyHeld(in, name) }
	o.Nomad, err = in.NomadConfig()
	if err != nil {
		return err
	}
	name, exit, err := in.Deps.RunJob(in.CLI.Context, o)
	if !o.Detach {
		if fetchErr := afterRun(exit == 0 && err == nil); fetchErr != nil {
			err = errors.Join(err, frame.Failf(exitcode.Incomplete, "`joule wait` fetches them again", "the run's files: %v", fetchErr))
		}
	}
	switch {
	case err != nil:
		return err
	case o.Detach:
		return in.Value(submitted{name}, func(w io.Writer) error {
			_, err := fmt.Fprintln(w, name)
			return err
		})
	case exit != 0:
		return &frame.CommandEnded{Exit: exit}
	}
	return nil
}

func readJobResources(in *frame.Invocation, o *frame.JobOptions) error {
	r, err := readResources(in, runResources.usual, runResources)
	if err != nil {
		return err
	}
	o.CPU, o.MemoryMiB, o.GPUs, o.GPUModel = r.cpu, r.memoryMiB, r.gpus, app.GPUPattern(r.gpu)
	o.GPUMemoryMiB = r.gpuMemoryMiB
	switch pattern := in.CLI.String("gpu-model"); {
	case pattern == "":
	case in.CLI.IsSet("gpu"):
		return frame.Invalidf("", "--gpu, --gpu-model: give at most one")
	case o.GPUs == 0:
		return frame.Invalidf("", "--gpu-model: needs --gpus")
	case modelPattern.MatchString(pattern) && !strings.Contains(pattern, "."):
		o.GPUModel = app.GPUPattern(pattern)
	default:
		o.GPUModel = pattern
	}
	const usualLogBufferMiB = 280
	o.LogBufferMiB = usualLogBufferMiB
	return readNumber(in, numberFlag{"log-buffer", 10, sizeMax, usualLogBufferMiB, &o.LogBufferMiB})
}

// findNamespace puts the job into its customer's namespace. A separate Nomad token may be for another namespace, and a
// run needs no settlement server, so the namespace that the user has named is kept in those cases.
func findNamespace(in *frame.Invocation, o *frame.JobOptions, serverAnswers bool) error {
	named, isExact := in.CLI.IsSet("customer"), in.CLI.String("namespace") != ""
	if named && isExact {
		return frame.Invalidf("", "--customer, --namespace: give at most one")
	}
	if !named && (isExact || o.Namespace != "" && in.UsesNomadVariables() || !serverAnswers) {
		return nil
	}
	customer, err := in.Customer()
	isOfAnotherCluster := o.Namespace == "" && os.Getenv("NOMAD_NAMESPACE") != ""
	if err != nil && (named || isOfAnotherCluster) {
		return err
	}
	o.Namespace = cmp.Or(customer.GetNamespace(), o.Namespace)
	return nil
}

var labelPattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

// readJobText reads the variables, the label and the network. It refuses bytes that aren't
// UTF-8, which Nomad's JSON would replace.
func readJobText(in *frame.Invocation, o *frame.JobOptions) error {
	for _, word := range o.Command {
		if !utf8.ValidString(word) {
			return frame.Invalidf("", "COMMAND: must be UTF-8 (got %q)", frame.Short(word))
		}
	}
	for _, e := range *in.CLI.Generic("env").(*frame.Verbatim) {
		name, value, ok := strings.Cut(e, "=")
		name = strings.TrimSpace(textfile.Trim(name))
		if !ok || name == "" {
			return frame.Invalidf("", "--env: want NAME=VALUE, got %q", frame.Short(e))
		}
		if !utf8.ValidString(e) {
			return frame.Invalidf("", "--env: must be UTF-8 (got %q)", frame.Short(e))
		}
		o.Env[name] = value
	}
	o.Label = in.CLI.String("label")
	if in.CLI.IsSet("label") && !labelPattern.MatchString(o.Label) {
		return frame.Invalidf("", "--label: must be 1 to 64 letters, digits, dots, dashes and underscores, a letter or digit first (got %q)", frame.Short(o.Label))
	}
	o.Network = in.CLI.String("network")
	if in.CLI.IsSet("network") && !slices.Contains([]string{"bridge", "host", "none"}, o.Network) {
		return frame.Invalidf("", "--network: must be bridge, host or none (got %q)", frame.Short(o.Network))
	}
	if o.Network == "host" && in.CLI.IsSet("stop-idle") {
		return frame.Invalidf("", "--stop-idle: can't tell the run's traffic from the host's with --network host")
	}
	if o.Network == "" && os.Getenv("JOULE_NETWORK") != "none" { // as for an app, the variable's "none" asks for no network
		o.Network, o.NetworkOptional = "bridge", true
	}
	return nil
}

func readJobTimes(in *frame.Invocation, o *frame.JobOptions) error {
	const most = 365 * 24 * time.Hour
	read := func(flag string, into *time.Duration) (err error) {
		text := in.CLI.String(flag)
		if text == "" && !in.CLI.IsSet(flag) {
			return nil
		}
		if *into, err = durations.Parse(text); err != nil || *into < time.Second || *into > most {
			return frame.Invalidf("", "--%s: must be a time from 1s to 365d, such as 30m or 1d12h (got %q)", flag, frame.Short(text))
		}
		return nil
	}
	return cmp.Or(read("time-limit", &o.TimeLimit), read("stop-idle", &o.StopIdle), read("max-wait", &o.MaxWait), read("checkpoint-every", &o.CheckpointEvery))
}

// readJobTransfers reads the flags for files, and the others that need `joule run` to stay attached.
func readJobTransfers(in *frame.Invocation, o *frame.JobOptions) error {
	// The init and its requests count as the task's memory.
	const leastMemoryMiB = 32
	o.Stdin, o.In, o.Out, o.Checkpoint = in.CLI.Bool("stdin"), in.CLI.String("in"), in.CLI.String("out"), in.CLI.String("checkpoint")
	for _, flag := range []string{"stdin", "in", "out", "checkpoint", "max-wait"} {
		switch {
		case !in.CLI.IsSet(flag), flag == "stdin" && !o.Stdin:
		case in.CLI.String(flag) == "":
			return frame.Invalidf("", "--%s: must not be empty", flag)
		case o.Detach && (flag == "stdin" || flag == "max-wait"):
			return frame.Invalidf("", "--%s: can't be combined with --detach, because it needs joule run to keep running", flag)
		case o.Detach && isLocalDir(in.CLI.String(flag)):
			if err := checkDetachedDir(flag, in.CLI.String(flag), o.MemoryMiB); err != nil {
				return err
			}
		case flag != "max-wait" && o.MemoryMiB < leastMemoryMiB:
			return frame.Invalidf("", "--memory: must be at least %d with --%s (got %d)", leastMemoryMiB, flag, o.MemoryMiB)
		}
	}
	var err error
	o.Mounts, err = readMounts(in, o.MemoryMiB)
	if err == nil && in.CLI.IsSet("checkpoint-every") && o.Checkpoint == "" && !o.Mounts.AnySaved() && !in.CLI.IsSet(functionFlag) {
		return frame.Invalidf("", "--checkpoint-every: needs --checkpoint, or a volume that the run writes")
	}
	return err
}

// checkDetachedDir accepts a directory that doesn't exist yet, unless it is the input.
func checkDetachedDir(flag, dir string, memoryMiB int) error {
	_, err := os.Lstat(dir)
	if !isDir(dir) && (flag == bucket.In || !errors.Is(err, fs.ErrNotExist)) {
		return frame.Invalidf("", "--%s: must be a directory (got %q)", flag, frame.Short(dir))
	}
	return checkMemoryForVolumes("--detach and a local --"+flag, memoryMiB)
}

// usdText validates an amount of USD and returns it in the format of a job file.
func usdText(flag, text string) (string, error) {
	n, err := money.Parse(money.USD, flag, text)
	if err != nil {
		return "", frame.Invalidf("", "%v", err)
	}
	return money.Number(money.USD, n), nil
}

func readPrices(text string, into map[string]string) error {
	for _, part := range strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' }) {
		of, amount, ok := strings.Cut(part, "=")
		if names := dimension.Names(); !ok || !slices.Contains(names, of) {
			last := len(names) - 1
			return frame.Invalidf("", "--max-price: want %s= or %s= with an amount, got %q", strings.Join(names[:last], "=, "), names[last], frame.Short(part))
		}
		var err error
		if into[of], err = usdText("--max-price", amount); err != nil {
			return err
		}
	}
	return nil
}
