//go:build !linux

package main

import (
	"errors"

	"github.com/joulecloud/joule/cli/command"
	"github.com/joulecloud/joule/settlement/journal"
)

// addLinuxCommands adds nothing: hosts, servers, gateways and cashiers run on Linux.
func addLinuxCommands(*command.Deps) {}

func openArchive(string) (journal.Archive, error) {
	return nil, errors.New("an archive can be read only on Linux")
}
