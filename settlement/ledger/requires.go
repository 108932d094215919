package ledger

// Servers announce their version as the last kind of command that they know. In a rolling
// upgrade, a server proposes a command only if all others have reached Requires(command).
//
// Give a new field or value a new kind of command where you can, as SetOffer.Kind does:
// an old server that was away then stops at it and asks for an upgrade, instead of
// deciding differently. tools/upgrade finds the values that have neither.

// Requires returns the version from which on servers decide the command as this one does.
func Requires(cmd Command) CommandKind {
	version := cmd.Kind()
	switch c := cmd.(type) {
	case *Order:
		if c.Command != nil {
			version = max(version, Requires(c.Command))
		}
	case *BookOnce:
		if c.Command != nil {
			version = max(version, Requires(c.Command))
		}
	case *SetOffer:
		version = max(version, c.withoutModels().Kind())
	case *OpenLease:
		version = max(version, c.withoutCap().withoutModels().Kind())
	case *ActivateSlot:
		version = max(version, c.Why.since())
	}
	return version
}
