package doctor

// checkNomadLink reports whether hostd can carry the Nomad client's connection.
func (e *examination) checkNomadLink() {
	if !e.have || e.cfg.NomadLink == "" || e.running == nil {
		return
	}
	if fault := e.running.NomadLinkFault; fault != "" {
		e.fail("link", "if the fault names a server, tell the cluster's operator; otherwise run joule join again", "hostd can't carry the Nomad client's connection: %s", fault)
		return
	}
	e.ok("link", "hostd serves the Nomad client at %s", e.cfg.NomadLink)
}
