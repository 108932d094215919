package apps

import (
	"errors"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/mapper"
)

// mapInFlightMax stays below the gateway's limit of requests from one address.
const mapInFlightMax = 500

func mapCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{Name: "map", Usage: "process each line of a file, or each file of a directory, on a temporary pool of workers",
		Args: []string{"IMAGE", "[COMMAND…]"}, OwnOutput: true, Run: runMap,
		Description: "With --port, each input is POSTed to the image's HTTP server. Otherwise the command runs once for each input, which is its standard input. " +
			"Results are written in order, as JSON lines. Run the same command again to resume. The exit code is 1 if an input failed. " +
			"Example: joule map registry.example/embed:1 --port 8080 --input texts.jsonl --output vectors.jsonl --max 200 --budget 5",
		Flags: slices.Concat([]cli.Flag{
			frame.TextFlag("input", "`PATH` of a text file or a directory; - reads lines from standard input"),
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "`FILE` for the results; joule -o json map prints the summary as JSON"},
			frame.TextFlag("max", "maximum `NUMBER` of workers (default 10)"),
			frame.TextFlag("concurrency", "`NUMBER` of inputs that one worker takes at once (default 4 with --port, otherwise 1)"),
			frame.TextFlag("port", "the worker's HTTP `PORT`, also passed as $PORT"),
			frame.TextFlag("path", "`PATH` to POST the inputs to (default /)"),
			frame.TextFlag("health", "readiness check: a `PATH` that returns 200 (default: ready once the port is open)"),
			frame.TextFlag("retries", "`NUMBER` of times that a failed input is tried on another worker (default 2)"),
			frame.TextFlag("time-limit", "`TIME` allowed for one input (default 10m)"),
			repeatedFlag("env", "environment variable, as `NAME=VALUE`; may be repeated"),
			frame.TextFlag("only-suppliers", "run only on hosts of the suppliers with these `NAMES`"),
			&cli.StringFlag{Name: "network", EnvVars: frame.EnvVars("JOULE_NETWORK"), Usage: "network `MODE`: bridge (internet access) or none (default bridge)"},
			frame.CustomerFlag()}, appResources.flags(), accessFlags())})
}

// readMapSettings returns the settings of the pool's job, and of the requests to it. The URL is only a path so far.
func readMapSettings(in *frame.Invocation) (*app.Spec, mapper.Pool, error) {
	const usualTimeLimit, usualRetries = 10 * time.Minute, 2
	s := app.Default()
	p := mapper.Pool{URL: "/", Command: !in.CLI.IsSet("port"), Retries: usualRetries, TimeLimit: usualTimeLimit}
	s.Max, s.Concurrency, s.Command = 10, 4, in.Args[1:]
	if p.Command {
		s.Concurrency = 1
	}
	err := readSettings(in, &s)
	if err == nil {
		err = readNumber(in, numberFlag{"retries", 0, 100, usualRetries, &p.Retries})
	}
	if err == nil {
		err = readTime(in, timeFlag{"time-limit", time.Second, 24 * time.Hour, usualTimeLimit, &p.TimeLimit})
	}
	if err != nil {
		return nil, p, err
	}
	if p.Command && (in.CLI.IsSet("path") || in.CLI.IsSet("health")) {
		return nil, p, frame.Invalidf("", "--path, --health: need --port")
	}
	given(in, "path", &p.URL)
	if _, err := url.ParseRequestURI(p.URL); err != nil || !strings.HasPrefix(p.URL, "/") {
		return nil, p, frame.Invalidf("", "--path: must be a path such as /v1/embeddings (got %q)", frame.Short(p.URL))
	}
	s.MakeWorkers(p.Command)
	p.InFlight = min(2*s.Max*s.Concurrency, mapInFlightMax) // half of them wait at the gateway, so no worker idles
	p.TimeLimit += app.WorkersWait
	p.Patience = s.StartLimit + p.TimeLimit
	return &s, p, nil
}

// openMap checks the inputs and the output, before anything costs money.
func openMap(in *frame.Invocation) (*mapper.Map, *mapper.Inputs, error) {
	input, err := in.Required("input")
	if err != nil {
		return nil, nil, err
	}
	output, err := in.Required("output")
	if err != nil {
		return nil, nil, err
	}
	if output == "-" || isBelow(input, output) {
		return nil, nil, frame.Invalidf("", "--output: must be a file outside the input (got %q)", frame.Short(output))
	}
	inputs, err := mapper.OpenInputs(input, in.Deps.In)
	if err != nil {
		return nil, nil, frame.Invalidf("", "--input: %v", err)
	}
	m, err := mapper.Open(inputs, output)
	if err != nil {
		return nil, nil, frame.Invalidf("", "%v", err)
	}
	return m, inputs, nil
}

// isBelow reports whether file is dir, or lies in it.
func isBelow(dir, file string) bool {
	dir, _ = filepath.Abs(dir)
	file, _ = filepath.Abs(file)
	rel, err := filepath.Rel(dir, file)
	return err == nil && filepath.IsLocal(rel)
}

func runMap(in *frame.Invocation) error {
	s, pool, err := readMapSettings(in)
	if err != nil {
		return err
	}
	if app.IsDir(in.Arg(0)) {
		return frame.Invalidf("build and push it first", "IMAGE: must be an image, not a directory")
	}
	if err := app.CheckSource(in.Arg(0)); err != nil {
		return err
	}
	m, inputs, err := openMap(in)
	if err != nil {
		return err
	}
	r := &mapRun{in: in, m: m, total: inputs.Total, began: time.Now(), earlier: m.Tally()}
	if !m.Finished() {
		err = withApp(in, m.Job(), false, func(d *app.Deployment) error { return r.run(d, s, pool) })
	}
	return r.report(errors.Join(err, m.Close()))
}
