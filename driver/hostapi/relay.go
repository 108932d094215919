package hostapi

// Relays carry users' connections from gateways to this host's tasks. hostd knows which task
// may be reached and where the gateways are; a relay asks for that (POST /v1/relay), and its
// question says how it fares. It goes on with what it last heard while hostd is away.

// RelayWord is what a relay says of itself.
type RelayWord struct {
	Pid     int    `json:"pid"`
	Began   int64  `json:"began"` // ns of CLOCK_BOOTTIME; the youngest is to stay
	Version string `json:"version"`
	Heard   uint64 `json:"heard"` // the number of the news that it acts on; 0: none
	Leaving bool   `json:"leaving,omitempty"`
	Streams int    `json:"streams"` // users' connections
	// Busy are the leases of draining tasks that have some of those.
	Busy []uint64 `json:"busy,omitempty"`
	// Gateways are those that it connects to.
	Gateways []GatewayState `json:"gateways"`
}

// Gateway is where users come in.
type Gateway struct {
	Address   string `json:"address"`    // host:port
	PublicKey []byte `json:"public_key"` // Ed25519; it may be another after each start
	Name      string `json:"name,omitempty"`
}

// GatewayState is how a relay stands with a gateway.
type GatewayState struct {
	Gateway
	Connections int    `json:"connections"`
	Error       string `json:"error,omitempty"` // why there is none
}

// RelayNews are answered once they differ from what the relay has heard, or after a while.
type RelayNews struct {
	Number uint64 `json:"number"`
	// Servers are all settlement servers with the gateways that each named last.
	Servers []ServerGateways `json:"servers"`
	Tasks   []ServedTask     `json:"tasks"`
	// Leave has the relay take no more streams and end with its last one: another has its
	// place.
	Leave bool `json:"leave,omitempty"`
}

// ServerGateways are the gateways that a settlement server knows.
type ServerGateways struct {
	Server string `json:"server"`
	// Heard: it has said so to this hostd. Until then what it told an earlier one holds.
	Heard    bool      `json:"heard"`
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
}

// UserTraffic is what went between a task and its users, in bytes.
type UserTraffic struct {
	FromUsers uint64 `json:"from_users"`
	ToUsers   uint64 `json:"to_users"`
}
