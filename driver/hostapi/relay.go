package hostapi

// Relays carry users' connections from gateways to this host's tasks. hostd knows which
// tasks may be reached and where the gateways are. A relay long-polls for that (POST
// /v1/relay) and sends its own status with each poll. While hostd is down, the relay uses
// the last update.

// RelayStatus is the status that a relay sends with each poll.
type RelayStatus struct {
	Pid     int    `json:"pid"`
	Began   int64  `json:"began"` // ns of CLOCK_BOOTTIME; the newest relay replaces the others
	Version string `json:"version"`
	Poll    uint64 `json:"poll"`  // counts the relay's polls; 0 from older releases
	Applied uint64 `json:"heard"` // number of the last update applied; 0: none
	Leaving bool   `json:"leaving,omitempty"`
	Streams int    `json:"streams"` // users' connections
	// Busy lists the leases of draining tasks that still have streams.
	Busy []uint64 `json:"busy,omitempty"`
	// Gateways has the state of the relay's connections to each gateway.
	Gateways []GatewayState `json:"gateways"`
	// Callers has the state of each task that uses private names, by lease.
	Callers map[uint64]CallerState `json:"callers,omitempty"`
}

// Gateway identifies a gateway that relays connect to.
type Gateway struct {
	Address   string `json:"address"`    // host:port
	PublicKey []byte `json:"public_key"` // Ed25519; it may be another after each start
	Name      string `json:"name,omitempty"`
	Measures  bool   `json:"measures,omitempty"`   // it times hosts' round trips, and tells them how far a private name is
	TokenName string `json:"token_name,omitempty"` // by which it follows the servers
	// Revoked marks an entry that has only a TokenName. Relays disconnect from the gateways with that token.
	Revoked bool `json:"revoked,omitempty"`
}

// GatewayState is the state of a relay's connections to one gateway.
type GatewayState struct {
	Gateway
	Connections int    `json:"connections"`
	Error       string `json:"error,omitempty"` // why there is none
}

// RelayUpdate is hostd's answer to a poll. hostd sends it once it differs from the update
// that the relay has applied, or when the poll times out.
type RelayUpdate struct {
	Number uint64 `json:"number"`
	// Servers are all settlement servers with the gateways that each named last.
	Servers []ServerGateways `json:"servers"`
	Tasks   []ServedTask     `json:"tasks"`
	Callers []Caller         `json:"callers,omitempty"`
	// Leave tells the relay to accept no more streams and to exit after its last one, because
	// another relay has replaced it.
	Leave bool `json:"leave,omitempty"`
}

// ServerGateways are the gateways that a settlement server knows.
type ServerGateways struct {
	Server string `json:"server"`
	// Reported is true once the server has sent its list to this hostd process. Until then the
	// relay keeps the list that it got from an earlier hostd.
	Reported bool      `json:"heard"`
	Gateways []Gateway `json:"gateways,omitempty"`
}

// ServedTask is a task with a service.
type ServedTask struct {
	Lease  uint64 `json:"lease"`
	Epoch  uint32 `json:"epoch,omitempty"` // of the slot that it is active in; 0: it has none
	Past   uint32 `json:"past,omitempty"`  // the last epoch that it has given up
	Runs   bool   `json:"runs"`            // it has started, and isn't frozen
	Port   int    `json:"port"`
	Dir    string `json:"dir"`              // its shim's files
	Strict bool   `json:"strict,omitempty"` // it may be reached within its term only
	// Draining: it gets no new connections, and keeps those that it has, also without a slot.
	Draining bool `json:"draining,omitempty"`
	// Namespace is the only one whose tasks may call it. If Private is set, nobody else may either.
	Namespace string `json:"namespace,omitempty"`
	Private   bool   `json:"private,omitempty"`
}

// UserTraffic is what went between a task and its users, in bytes.
type UserTraffic struct {
	FromUsers uint64 `json:"from_users"`
	ToUsers   uint64 `json:"to_users"`
}
