package apps

import (
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/frame"
)

// accessFlags give a run's or a map's tasks their secrets, private images, private services and models.
func accessFlags() []cli.Flag {
	return append(modelFlags(),
		repeatedFlag("secret", "environment variable from a secret, as `NAME` or VARIABLE=NAME; may be repeated"),
		frame.TextFlag("auth-secret", "the `NAME` of a secret with USER:PASSWORD for a private registry"),
		frame.TextFlag("reach", "private `NAMES` of your services that the command connects to, such as db.postgres.internal"),
		frame.TextFlag("start-limit", "`TIME` allowed for downloading the image and models (default 5m, or 1h with --model)"))
}

// readJobAccess reads accessFlags as a deploy does. It needs the job's namespace.
func readJobAccess(in *frame.Invocation, o *frame.JobOptions) error {
	s := app.Default()
	for _, read := range []func(*frame.Invocation, *app.Spec) error{readSecrets, readReadiness, readDomains, readModels, pinModels} {
		if err := read(in, &s); err != nil {
			return err
		}
	}
	if len(s.Reach) > 0 && o.Network == "host" {
		return frame.Invalidf("", "--reach: needs a network of the task's own, not --network host")
	}
	o.Secrets, o.AuthSecret, o.Reach, o.Models, o.ModelBytes = s.Secrets, s.AuthSecret, s.Reach, s.Models, s.ModelBytes
	if s.StartLimit != app.Default().StartLimit || in.CLI.IsSet("start-limit") {
		o.PullLimit = s.StartLimit
	}
	if !slices.ContainsFunc([]string{"secret", "auth-secret", "model-secret"}, in.CLI.IsSet) {
		return nil
	}
	payer, _ := customer(in)
	if payer == nil || o.Namespace != "" && payer.Namespace != o.Namespace { // the host will report a missing secret
		return nil
	}
	d := &app.Deployment{Customer: payer, Settlement: in.Client, Timeout: in.Timeout, Explain: in.Explain}
	var err error
	o.Suppliers, err = d.SecretsSuppliers(in.CLI.Context, &s)
	return err
}
