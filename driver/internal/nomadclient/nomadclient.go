// Package nomadclient says which of a machine's Nomad clients receives Joule's tasks.
package nomadclient

import (
	"os"
	"path/filepath"
)

// Client has the names that two Nomad clients on one machine can't share.
type Client struct {
	Unit   string // in systemd, without ".service"
	Bridge string
	Port   string // of its HTTP API
}

var (
	// Only is the client of a machine without another Nomad. It has Nomad's defaults.
	Only = Client{Unit: "nomad", Bridge: "nomad", Port: "4646"}
	// Second runs beside a Nomad agent of the machine's owner. The package's scripts know its unit too.
	Second = Client{Unit: "joule-nomad-client", Bridge: "joule", Port: "4649"}
)

// Find returns the client of the machine whose files are below root; "" is this machine.
func Find(root string) Client {
	for _, path := range []string{Second.DropIn(), Second.UnitFile()} { // `systemctl revert` removes only the first
		if _, err := os.Stat(filepath.Join(root, path)); err == nil {
			return Second
		}
	}
	return Only
}

// UnitFile is where `joule join` writes the unit, unless the machine has one.
func (c Client) UnitFile() string { return "/etc/systemd/system/" + c.Unit + ".service" }

// DropIn has the unit's settings. It exists if `joule join` has set the client up.
func (c Client) DropIn() string { return c.UnitFile() + ".d/joule.conf" }
