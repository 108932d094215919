// Command nomad-driver-joule is Joule's task driver, which Nomad starts from
// its plugin directory. Under the name nomad-device-joule it offers the host's GPUs.
package main

import (
	"fmt"
	"os"
	"syscall"

	"github.com/joulecloud/joule/driver/plugin"
	"github.com/joulecloud/joule/driver/release"
)

func main() {
	if len(os.Args) == 2 && os.Args[1] == "--version" {
		fmt.Println("nomad-driver-joule version", release.Version())
		return
	}
	// The agent's umask would reach tasks' /etc/hosts and /etc/resolv.conf, and the commands of `nomad alloc exec`.
	syscall.Umask(0o022)
	plugin.Serve()
}
