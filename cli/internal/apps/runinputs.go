package apps

import (
	"cmp"
	"maps"
	"slices"
	"strings"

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
		frame.TextFlag("start-limit", "`TIME` allowed for downloading the image and models (default 5m, or 1h with --model, plus a minute for each 150 MB)"))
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
	if s.StartLimitGiven {
		o.PullLimit = s.StartLimit
	}
	if !usesBuckets(o) && !slices.ContainsFunc([]string{"secret", "auth-secret", "model-secret"}, in.CLI.IsSet) {
		return nil
	}
	payer, err := in.Customer()
	isPayer := err == nil && (o.Namespace == "" || payer.Namespace == o.Namespace)
	switch {
	case !isPayer && usesBuckets(o) && o.BucketSecret == "":
		return cmp.Or(err, frame.Invalidf("", "--customer: missing, and the bucket's key must be stored for the owner of namespace %q", o.Namespace))
	case !isPayer: // the host will report a missing secret
		return nil
	case usesBuckets(o):
		if err := provideBucketKey(in, payer.Name, o); err != nil {
			return err
		}
		s.Secrets = maps.Collect(maps.All(s.Secrets)) // only to check it: the task doesn't get it
		s.Secrets["--bucket-secret"] = o.BucketSecret
	}
	s.OnlySuppliers = o.Suppliers
	d := &app.Deployment{Customer: payer, Settlement: in.Client, Timeout: in.Timeout, Explain: in.Explain}
	o.Suppliers, err = d.SecretsSuppliers(in.CLI.Context, &s)
	return err
}

// warnOfRepeatedFlags names the flags that take one value and were given several.
func warnOfRepeatedFlags(in *frame.Invocation) {
	words := in.CLI.Lineage()[1].Args().Tail()
	counts := map[string]int{}
	for _, word := range words[:max(len(words)-len(in.Args), 0)] {
		name, _, _ := strings.Cut(word, "=")
		counts[name]++
	}
	for _, flag := range in.CLI.Command.Flags {
		if one, takesOne := flag.(*cli.StringFlag); takesOne && counts["--"+one.Name] > 1 {
			in.Hint("--%s takes one value, so only the last one counts: %s", one.Name, frame.Short(in.CLI.String(one.Name)))
		}
	}
}

func someOf(names []string) string {
	const shownMax = 5
	if len(names) > shownMax {
		return strings.Join(names[:shownMax], ", ") + " and more"
	}
	return strings.Join(names, ", ")
}
