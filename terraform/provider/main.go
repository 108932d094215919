// terraform-provider-joule is the Terraform provider of a settlement cluster. It manages
// the ledger's objects and policies. Events (deposits, payouts, bonds, fines, rates) are
// never resources, since a plan that recreated one would pay twice.
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/hashicorp/terraform-plugin-framework/providerserver"
)

// version is set by the build.
var version = "dev"

func main() {
	err := providerserver.Serve(context.Background(), newProvider, providerserver.ServeOpts{Address: "terraform.local/joulecloud/joule"})
	if err != nil {
		fmt.Fprintln(os.Stderr, "terraform-provider-joule:", err)
		os.Exit(1)
	}
}
