// Package confinement has the settings that keep a host's Nomad client from reaching the supplier's own
// services and files for a job. docs/security.md lists what the client does for a job.
package confinement

import _ "embed" // for ClientConfig

// ClientConfig is a configuration file for a Nomad client. The Debian package ships the same file.
//
//go:embed confinement.hcl
var ClientConfig string

// FileName is the name of that file in the client's configuration directory.
const FileName = "confinement.hcl"

// Attribute is "true" on the nodes that have ClientConfig.
const Attribute = "${meta.joule_confined}"
