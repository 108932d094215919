package apps

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/frame"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func notSuppliersFlag() cli.Flag {
	return frame.TextFlag("not-suppliers", "never run on hosts of the suppliers with these `NAMES`")
}

// readNotSuppliers reads the flag into excluded, if it is given. only are the suppliers of --only-suppliers.
func readNotSuppliers(in *frame.Invocation, only []string, excluded *[]string) error {
	if in.CLI.IsSet("not-suppliers") {
		names := app.List(in.CLI.String("not-suppliers"))
		*excluded = slices.Compact(slices.Sorted(slices.Values(names)))
		if err := checkSuppliers(in, *excluded); err != nil {
			return err
		}
	}
	allowed := func(name string) bool { return !slices.Contains(*excluded, name) }
	if len(only) > 0 && !slices.ContainsFunc(only, allowed) {
		return frame.Invalidf("", "--not-suppliers: leaves none of --only-suppliers %s (got %q)", strings.Join(only, ","), strings.Join(*excluded, ","))
	}
	return nil
}

// checkSuppliers refuses a mistyped name, which would exclude nobody. A customer can't list suppliers, so this
// asks for its leases at each. Other failures don't matter here: a run needs only Nomad.
func checkSuppliers(in *frame.Invocation, names []string) error {
	for _, name := range names {
		_, err := frame.Call(in, frame.Client.ListLeases, &joulev1.ListLeasesRequest{Supplier: name, PageSize: 1})
		if frame.ExitCode(err) == frame.ExitNotFound {
			return frame.Failf(frame.ExitNotFound, "`joule bill` and `joule market` name suppliers", "--not-suppliers: no supplier has the name %q", frame.Short(name))
		}
	}
	return nil
}
