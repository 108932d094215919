package apps

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/textfile"
)

const hintApps = "`joule apps` lists the apps"

func deployCommands(b *frame.Builder) []*cli.Command {
	rolloutFlags := func() []cli.Flag {
		return []cli.Flag{frame.SwitchFlag("dry-run", "only show what would change"), frame.YesFlag("also overwrite manual edits to the app's job"), frame.CustomerFlag()}
	}
	return []*cli.Command{
		b.Command(frame.Leaf{Name: "deploy", Usage: "deploy an image or a directory with a Dockerfile, or update an app", Args: []string{"[IMAGE]"}, Run: deploy,
			Description: "Omitted settings keep their values; an empty value clears a setting. Waits until the new version is ready, and rolls back if it fails. " +
				"Example: joule deploy registry.example/shop:7 --port 8080",
			Flags: slices.Concat([]cli.Flag{frame.TextFlag("name", "the app's `NAME` (default: the name of the image or directory)")}, settingFlags(), kindFlags(), buildFlags(), []cli.Flag{
				&cli.StringFlag{Name: "registry", EnvVars: frame.EnvVars("JOULE_REGISTRY"), Usage: "`REGISTRY` to push a built image to, such as registry.example/acme"},
				frame.SwitchFlag("print", "print the job's HCL instead of deploying")}, rolloutFlags())}),
		b.Command(frame.Leaf{Name: "scale", Usage: "change the number or size of an app's tasks", Args: []string{"APP"}, Flags: slices.Concat(countFlags(), appResources.sizeFlags(), rolloutFlags()), Run: scale,
			Description: "Example: joule scale shop --min 2 --max 10"}),
		b.Command(frame.Leaf{Name: "rollback", Usage: "roll an app back to an earlier version", Args: []string{"APP", "[VERSION]"}, Flags: rolloutFlags(), Run: rollback,
			Description: "Without VERSION, returns to the last different image or configuration, at the current size. Keeps the current task count, domains, prices, budget and suppliers. A second rollback undoes the first."}),
		b.Command(frame.Leaf{Name: "stop", Usage: "stop an app, a run, or all runs with a label", Args: []string{"APP"}, Flags: []cli.Flag{frame.CustomerFlag()}, Run: stopApp}),
	}
}

// withApp looks an app up in Nomad, and runs do on its deployment.
func withApp(in *frame.Invocation, name string, mustExist bool, do func(*app.Deployment) error) error {
	if err := app.CheckName(name); err != nil {
		return frame.Invalidf("", "the app's name: %v", err)
	}
	payer, nomad, err := dialNomad(in)
	if err != nil {
		return err
	}
	defer nomad.Close()
	old, err := nomad.Get(in.CLI.Context, name)
	if err != nil {
		return err
	}
	if mustExist && old.Spec == nil {
		return frame.Failf(frame.ExitNotFound, hintApps, "%s has no app %q", payer.Name, name)
	}
	return do(&app.Deployment{
		Name: name, Customer: payer, Old: old,
		Nomad: nomad, Settlement: in.Client, Timeout: in.Timeout, Explain: in.Explain,
		DryRun: in.CLI.Bool("dry-run"), Overwrite: in.CLI.Bool("yes"),
		Progress: in.Deps.Err, Hint: in.Hint, Events: in.Events,
	})
}

// withRunningApp is withApp for the app that the first argument names, which must not be stopped.
func withRunningApp(in *frame.Invocation, do func(*app.Deployment) error) error {
	return withApp(in, in.Arg(0), true, func(d *app.Deployment) error {
		if !d.Old.Running {
			return frame.Failf(frame.ExitConflict, "`joule deploy --name "+d.Name+"` starts it", "%s is stopped", d.Name)
		}
		return do(d)
	})
}

func deploy(in *frame.Invocation) error {
	source, err := readSource(in)
	if err != nil {
		return err
	}
	name, err := nameOfSource(in, source.Image)
	if err != nil {
		return err
	}
	if err := readSettings(in, new(app.Default())); err != nil { // before anything is built
		return err
	}
	if err := readAppMounts(in, new(app.Default())); err != nil {
		return err
	}
	name = cmp.Or(in.CLI.String("name"), name)
	switch {
	case name == "" && source.Image != "":
		return frame.Invalidf("", "--name: missing, and %q has no letters or digits to derive a name from", frame.Short(source.Image))
	case name == "":
		return frame.Invalidf("joule deploy IMAGE, or joule deploy --name APP to keep its image", "IMAGE: missing")
	}
	return withApp(in, name, source.Image == "", func(d *app.Deployment) error {
		s := *cmp.Or(d.Old.Spec, new(app.Default()))
		if in.CLI.IsSet(functionFlag) {
			s, err = settingsOfFunction(in, &s)
			if err != nil {
				return err
			}
		}
		s.Name, s.Namespace = name, d.Customer.Namespace
		if err := locateApp(in, d, &s); err != nil {
			return err
		}
		if err := d.SetImage(in.CLI.Context, &s, source); err != nil {
			return err
		}
		if err := readSettings(in, &s); err != nil {
			return err
		}
		if err := checkKind(in, d.Old.Spec, &s); err != nil {
			return err
		}
		if err := pinModels(in, &s); err != nil {
			return err
		}
		if err := readDefaultCUDA(in, &s.Requires, s.GPUs); err != nil {
			return err
		}
		if err := readAppMounts(in, &s); err != nil {
			return err
		}
		if err := pinAppVolumes(in, &s); err != nil {
			return err
		}
		if err := attachDatabase(in, d, &s); err != nil {
			return err
		}
		hintTypos(in, d, &s)
		hintPort(in, &s)
		if in.CLI.Bool("print") {
			return printJob(in, d, &s)
		}
		return runDeployment(in, d, &s)
	})
}

// nameOfSource checks an image or a directory, and returns the default name of its app.
func nameOfSource(in *frame.Invocation, source string) (string, error) {
	if source == "" {
		return "", nil
	}
	if app.IsDir(source) && in.CLI.Bool("print") {
		return "", frame.Invalidf("deploy it, then use --name APP without IMAGE", "--print: needs an image, since it builds and pushes nothing")
	}
	if file := in.CLI.String("dockerfile"); file != "" {
		if _, err := os.Stat(file); err != nil {
			return "", frame.Invalidf("", "--dockerfile: %v", err)
		}
	} else if err := app.CheckSource(source); err != nil {
		return "", err
	}
	return app.NameOf(source)
}

// hintTypos names what was given and means nothing now. That is no error: a script may unset a
// variable twice, or deploy an app before its database.
func hintTypos(in *frame.Invocation, d *app.Deployment, s *app.Spec) {
	before := d.Old.Spec.Settings()
	for _, name := range repeated(in, "unset") {
		name = textfile.Trim(name)
		if before["env "+name]+before["secret "+name] == "" {
			in.Hint("--unset: %s has no variable %q", d.Name, frame.Short(name))
		}
	}
	if !in.CLI.IsSet("reach") || len(s.Reach) == 0 {
		return
	}
	resp, err := frame.Call(in, frame.Client.ListServices, &joulev1.ListServicesRequest{Customer: d.Customer.Name})
	for _, name := range s.Reach {
		if err == nil && !slices.ContainsFunc(resp.Services, func(v *joulev1.ServiceStatus) bool { return v.Service.PrivateName() == name }) {
			in.Hint("--reach: no service runs as %s now", name)
		}
	}
}

func scale(in *frame.Invocation) error {
	if !slices.ContainsFunc([]string{"min", "max", "cpu", "memory"}, in.CLI.IsSet) {
		return frame.Invalidf("joule scale APP --min 2 --max 10", "--min, --max, --cpu, --memory: give at least one")
	}
	return withRunningApp(in, func(d *app.Deployment) error {
		d.SkipRelease = true // even if a secret has changed
		s := *d.Old.Spec
		if err := readNumbers(in, &s); err != nil {
			return err
		}
		if err := checkKind(in, d.Old.Spec, &s); err != nil {
			return err
		}
		if err := checkAppMounts(&s); err != nil {
			return err
		}
		return runDeployment(in, d, &s)
	})
}

func stopApp(in *frame.Invocation) error {
	if runs := findRuns(in); len(runs) > 0 {
		return stopRuns(in, runs)
	}
	return withApp(in, in.Arg(0), true, func(d *app.Deployment) error {
		out, err := d.Stop(in.CLI.Context)
		if err != nil {
			return err
		}
		hintUsers(in, d.Nomad, d.Name)
		return printOutcome(in, out)
	})
}

func runDeployment(in *frame.Invocation, d *app.Deployment, s *app.Spec) error {
	out, err := d.Run(in.CLI.Context, s)
	if err != nil {
		return err
	}
	if s.RequireKey {
		hintKeys(in, d)
	}
	return printOutcome(in, out)
}

func printOutcome(in *frame.Invocation, out app.Outcome) error {
	return in.Value(out, func(w io.Writer) error {
		_, err := fmt.Fprintln(w, output.Clean(out.Summary))
		return err
	})
}

func printJob(in *frame.Invocation, d *app.Deployment, s *app.Spec) error {
	hcl, err := d.JobFile(in.CLI.Context, s)
	if err != nil {
		return err
	}
	return in.Value(map[string]string{"hcl": string(hcl)}, func(w io.Writer) error {
		_, err := w.Write(hcl)
		return err
	})
}
