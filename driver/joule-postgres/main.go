// Command joule-postgres supervises one member of a PostgreSQL database. Hosts mount it into the member's task.
package main

import (
	"os"

	"github.com/joulecloud/joule/driver/internal/pgmember"
	"github.com/joulecloud/joule/driver/shim"
)

func main() {
	if os.Getpid() == 1 { // pgBackRest's background processes need an init that reaps them
		os.Exit(shim.Init(os.Args))
	}
	os.Exit(pgmember.Main(os.Args[1:]))
}
