package frame

import "github.com/urfave/cli/v2"

// LocationFlags say where tasks may run. nearDefault completes the help of --near.
func LocationFlags(nearDefault string) []cli.Flag {
	return []cli.Flag{
		TextFlag("near", "use only hosts near the `GATEWAY` with this name (default: "+nearDefault+")"),
		TextFlag("within", "longest round `TRIP` from a host to that gateway (default 30ms)"),
		TextFlag("country", "use only hosts that their suppliers declare to be in one of these `COUNTRIES`, such as DE,FR"),
	}
}
