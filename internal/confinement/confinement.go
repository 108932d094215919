// Package confinement has the settings and rules that keep a host's Nomad client from reaching the supplier's own
// services and files for a job. docs/security.md lists what the client does for a job.
package confinement

import _ "embed" // for ClientConfig

// ClientConfig is a configuration file for a Nomad client. `joule nomad-guard` gives it to the client.
//
//go:embed confinement.hcl
var ClientConfig string

// Attribute is "true" on the nodes that have ClientConfig.
const Attribute = "${meta.joule_confined}"

// GuardAttribute is "true" on the nodes whose Nomad client gives a job no way to the host's files.
const GuardAttribute = "driver.joule.nomad_guard"
