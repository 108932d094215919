package hostapi

import (
	"net/netip"

	"github.com/joulecloud/joule/internal/taskconfig"
)

// PrivateName returns an entry of a job's reach list in its full form, GROUP.JOB.internal.
func PrivateName(text string) string { return taskconfig.PrivateName(text) }

// PrivateAddress returns the address of a private name.
func PrivateAddress(name string) netip.Addr { return taskconfig.PrivateAddress(name) }

// CheckReach reports every fault of a request's private names.
func (r *StartRequest) CheckReach() []error { return taskconfig.CheckReach(r.Reach, r.NetworkHost) }

// Caller is a task that uses private names.
type Caller struct {
	Lease uint64   `json:"lease"`
	Dir   string   `json:"dir"` // its shim's files
	Names []string `json:"names"`
}

// CallerState is what a relay does for a Caller. A relay reports it once it listens, or has failed to.
type CallerState struct {
	Error string `json:"error,omitempty"` // why it doesn't listen
	// Failures has, by name, why a connection last failed.
	Failures map[string]string `json:"failures,omitempty"`
}
