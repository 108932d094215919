package oci

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/opencontainers/runtime-spec/specs-go"
)

// Command is a container's command, with its user and group as the host sees them.
type Command struct {
	Args, Env []string
	Dir       string
	UID, GID  uint32
}

// ReadCommand reads the command from a bundle's configuration.
func ReadCommand(bundle string) (*Command, error) {
	b, err := os.ReadFile(filepath.Join(bundle, configFile))
	if err != nil {
		return nil, fmt.Errorf("read bundle: %w", err)
	}
	var s specs.Spec
	if err := json.Unmarshal(b, &s); err != nil {
		return nil, fmt.Errorf("read bundle: %w", err)
	}
	if s.Process == nil || len(s.Process.Args) == 0 || s.Linux == nil {
		return nil, errors.New("read bundle: it has no command")
	}
	p := s.Process
	return &Command{Args: p.Args, Env: p.Env, Dir: p.Cwd,
		UID: hostID(p.User.UID, s.Linux.UIDMappings), GID: hostID(p.User.GID, s.Linux.GIDMappings)}, nil
}

// hostID maps a container's user or group id to the id outside its user namespace.
func hostID(id uint32, maps []specs.LinuxIDMapping) uint32 {
	for _, m := range maps {
		if id >= m.ContainerID && id-m.ContainerID < m.Size {
			return m.HostID + id - m.ContainerID
		}
	}
	return id
}
