package command

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/app"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/textfile"
)

const hintApps = "`joule apps` lists what runs"

func customerFlag() cli.Flag {
	return &cli.StringFlag{Name: "customer", Usage: "the customer's `NAME`, which only operators need to give"}
}

// customer returns the one whom --customer names, or the only one whom the token can see.
func (in *invocation) customer() (*joulev1.CustomerSummary, error) {
	resp, err := call(in, Client.ListCustomers, &joulev1.ListCustomersRequest{Customer: in.c.String("customer"), PageSize: 2})
	if err != nil {
		return nil, err
	}
	if len(resp.Customers) != 1 {
		return nil, invalid(hintAccounts, "--customer: missing")
	}
	return resp.Customers[0], nil
}

func (b *builder) appCommands() []*cli.Command {
	rolloutFlags := func() []cli.Flag {
		return []cli.Flag{switchFlag("dry-run", "only show what would change"), yesFlag("also undo what was changed in its job by hand"), customerFlag()}
	}
	return []*cli.Command{
		b.command(leaf{name: "deploy", usage: "put an image or a directory with a Dockerfile online, or change an app", args: []string{"[IMAGE]"}, run: deploy,
			description: "Settings that aren't given stay as they are; an empty value takes one away. It returns when the new version answers, and goes back if it doesn't. " +
				"NOMAD_ADDR and NOMAD_TOKEN name Nomad. Example: joule deploy registry.example/shop:7 --port 8080",
			flags: slices.Concat([]cli.Flag{textFlag("name", "the app's `NAME`; default: the image's or directory's")}, settingFlags(), []cli.Flag{
				&cli.StringFlag{Name: "registry", EnvVars: variable("JOULE_REGISTRY"), Usage: "the `PLACE` to which a directory's image is pushed, such as registry.example/acme"},
				switchFlag("print", "only write the job's HCL")}, rolloutFlags())}),
		b.apps(), b.logs(), b.top(),
		b.command(leaf{name: "scale", usage: "change the number or size of an app's tasks", args: []string{"APP"}, flags: slices.Concat(countFlags(), appResources.sizeFlags(), rolloutFlags()), run: scale,
			description: "Example: joule scale shop --min 2 --max 10"}),
		b.command(leaf{name: "rollback", usage: "go back to the version that an app had before", args: []string{"APP"}, flags: rolloutFlags(), run: rollback,
			description: "Its number of tasks, domains, prices, budget and suppliers stay. A second rollback undoes the first."}),
		b.command(leaf{name: "stop", usage: "stop an app", args: []string{"APP"}, flags: []cli.Flag{customerFlag()}, run: stopApp}),
		b.secret(), b.estimate(),
	}
}

// withApp looks an app up in Nomad, and runs do on it.
func (in *invocation) withApp(name string, mustExist bool, do func(*deployment) error) (err error) {
	if err := app.CheckName(name); err != nil {
		return invalid("", "the app's name: %v", err)
	}
	d := &deployment{invocation: in, name: name}
	if d.payer, err = in.customer(); err != nil {
		return err
	}
	if d.nomad, err = app.Connect(d.payer.Namespace, in.timeout); err != nil {
		return err
	}
	defer d.nomad.Close()
	if d.old, err = d.nomad.Get(in.c.Context, name); err != nil {
		return err
	}
	if mustExist && d.old.Spec == nil {
		return failed(exitNotFound, hintApps, "%s has no app %q", d.payer.Name, name)
	}
	if !d.old.Running && (in.leaf.name == "scale" || in.leaf.name == "rollback") {
		return failed(exitConflict, "`joule deploy --name "+name+"` starts it", "%s is stopped", name)
	}
	return do(d)
}

func deploy(in *invocation) (err error) {
	source, name := in.arg(0), ""
	if app.IsDir(source) && in.c.Bool("print") {
		return invalid("deploy it, then use --name APP without IMAGE", "--print: needs an image, since it builds and pushes nothing")
	} else if source != "" {
		if err := app.CheckSource(source); err != nil {
			return err
		}
		name, err = app.NameOf(source)
		if err != nil {
			return err
		}
	}
	if err := in.readSettings(new(app.Default())); err != nil { // before anything is built
		return err
	}
	name = cmp.Or(in.c.String("name"), name)
	switch {
	case name == "" && source != "":
		return invalid("", "--name: missing, and %q has no letters or digits to make one of", short(source))
	case name == "":
		return invalid("joule deploy IMAGE, or joule deploy --name APP to keep its image", "IMAGE: missing")
	}
	return in.withApp(name, source == "", func(d *deployment) error {
		s := *cmp.Or(d.old.Spec, new(app.Default()))
		s.Name, s.Namespace = name, d.payer.Namespace
		if err := d.setImage(&s, source); err != nil {
			return err
		}
		if err := in.readSettings(&s); err != nil {
			return err
		}
		d.hintTypos(&s)
		return d.run(&s)
	})
}

func (d *deployment) setImage(s *app.Spec, source string) (err error) {
	built, repository := app.IsDir(source), strings.TrimSuffix(d.c.String("registry"), "/")+"/"+d.name
	switch {
	case built && d.c.Bool("dry-run"):
		s.PulledAt = ""
		s.Image, err = app.Unbuilt(repository)
		if err == nil && d.old.Spec == nil && !d.c.IsSet("port") {
			d.hint("a dry run builds nothing: the port will be the one that the image exposes, if it has one")
		}
		return err
	case built:
		source, err = app.Build(d.c.Context, source, repository, d.deps.Err)
	default:
		err = d.old.CheckImage(source)
	}
	if source == "" || err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(d.c.Context, d.timeout)
	defer cancel()
	image, port, err := app.Resolve(ctx, source)
	if _, refused := errors.AsType[*app.Error](err); refused {
		return err
	}
	s.PulledAt = ""
	if !strings.Contains(image, "@") {
		s.PulledAt = time.Now().UTC().Format(time.RFC3339)
		d.hint("each host will take what the tag means at its time, since the registry didn't tell this machine: %v", err)
	}
	if _, digest, pinned := strings.Cut(image, "@"); !built || !pinned || !strings.HasSuffix(s.Image, digest) { // else the build changed nothing
		s.Image = image
	}
	if d.old.Spec == nil {
		s.Port = cmp.Or(port, s.Port)
	} else if port != 0 && port != s.Port && !d.c.IsSet("port") {
		d.hint("the image exposes port %d, but the app keeps %d: --port changes that", port, s.Port)
	}
	return nil
}

// hintTypos names what was given and means nothing now. That is no error: a script may unset a
// variable twice, or deploy an app before its database.
func (d *deployment) hintTypos(s *app.Spec) {
	before := d.old.Spec.Settings()
	for _, name := range d.repeated("unset") {
		name = textfile.Trim(name)
		if before["env "+name]+before["secret "+name] == "" {
			d.hint("--unset: %s has no variable %q", d.name, short(name))
		}
	}
	if !d.c.IsSet("reach") || len(s.Reach) == 0 {
		return
	}
	resp, err := call(d.invocation, Client.ListServices, &joulev1.ListServicesRequest{Customer: d.payer.Name})
	for _, name := range s.Reach {
		if err == nil && !slices.ContainsFunc(resp.Services, func(v *joulev1.ServiceStatus) bool { return v.Service.PrivateName() == name }) {
			d.hint("--reach: no service runs as %s now", name)
		}
	}
}

// addSecrets checks that the app's secrets exist, and keeps it to the suppliers that may have them.
func (d *deployment) addSecrets(s *app.Spec) error {
	s.Suppliers, s.SecretsVersion = s.OnlySuppliers, 0
	uses := maps.Collect(maps.All(s.Secrets))
	if s.AuthSecret != "" {
		uses["--auth-secret"] = s.AuthSecret
	}
	if len(uses) == 0 {
		return nil
	}
	resp, err := call(d.invocation, Client.ListSecrets, &joulev1.ListSecretsRequest{Customer: d.payer.Name})
	if err != nil {
		return err
	}
	for _, use := range slices.Sorted(maps.Keys(uses)) {
		i := slices.IndexFunc(resp.Secrets, func(secret *joulev1.Secret) bool { return secret.Name == uses[use] })
		if i < 0 { // the name isn't repeated: it may be a value that was typed in its place
			return failed(exitNotFound, hintSetSecret, "the secret for %s doesn't exist", use)
		}
		if fault := resp.Secrets[i].Fault; fault != "" {
			return invalid("", "%s", fault)
		}
		s.SecretsVersion = max(s.SecretsVersion, resp.Secrets[i].Version)
		switch allowed := resp.Secrets[i].OnlySuppliers; {
		case len(s.Suppliers) == 0:
			s.Suppliers = allowed
		case len(allowed) > 0:
			s.Suppliers = slices.DeleteFunc(slices.Clone(s.Suppliers), func(name string) bool { return !slices.Contains(allowed, name) })
			if len(s.Suppliers) == 0 {
				return invalid("", "no supplier is left: secret %s is only for %s, which --only-suppliers or another secret rules out", uses[use], strings.Join(allowed, ", "))
			}
		}
	}
	return nil
}

func scale(in *invocation) error {
	if !slices.ContainsFunc([]string{"min", "max", "cpu", "memory"}, in.c.IsSet) {
		return invalid("joule scale APP --min 2 --max 10", "--min, --max, --cpu, --memory: give at least one")
	}
	return in.withApp(in.arg(0), true, func(d *deployment) error {
		s := *d.old.Spec
		if err := in.readNumbers(&s); err != nil {
			return err
		}
		return d.run(&s)
	})
}

func rollback(in *invocation) error {
	return in.withApp(in.arg(0), true, func(d *deployment) error {
		if d.old.Previous == nil {
			return failed(exitNotFound, "", "%s has had no other version", d.name)
		}
		return d.run(d.old.Previous)
	})
}

func stopApp(in *invocation) error {
	return in.withApp(in.arg(0), true, func(d *deployment) error {
		if err := d.nomad.Stop(in.c.Context, d.name, false); err != nil {
			return err
		}
		return d.finish(deployed{State: "stopped"}, d.name+" is stopped: its tasks finish their requests and end. `joule deploy --name "+d.name+"` starts it again, for as long as Nomad remembers it")
	})
}
