package frames

// A host's Nomad client reaches Nomad through a link: an HTTP/1.1 upgrade on the API's port, so that it works
// with and without TLS. After the upgrade, the host proves its key in frames, as for a session. After the
// server's Welcome, the connection carries Nomad's RPC.
const (
	NomadLinkPath     = "/nomad-link"
	NomadLinkProtocol = "joule-nomad/1" // the value of the header Upgrade
	// NomadLinkHeader holds the loopback address at which the Nomad client reaches hostd.
	NomadLinkHeader = "Joule-Hostd-Address"
)
