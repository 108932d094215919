package oci

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// Exec is the process that runs a command in a container.
type Exec struct {
	*exec.Cmd
	network string // "": the caller's
}

// Start starts the process in the right network namespace. Cmd's other ways to start, such
// as Run, don't enter it.
func (e *Exec) Start() error {
	e.Stdout, e.Stderr = cmp.Or(e.Stdout, io.Discard), cmp.Or(e.Stderr, io.Discard) // see nullStreams
	if e.network == "" {
		return e.Cmd.Start()
	}
	return InNetwork(e.network, e.Cmd.Start)
}

// stateFile is where runc keeps what it knows of a container.
const stateFile = "state.json"

// rootWithoutNetwork works around runc before 1.2 (Debian 12 has 1.1), whose exec joins the
// user namespace first and then may not join a group's network, which the host's root owns.
// It writes a copy of the container's state without the network namespace below dir. It
// returns that state root, and the network in which to start runc. Both are "" if runc
// needs no workaround.
func (r *Runc) rootWithoutNetwork(id, dir string) (root, network string, err error) {
	b, err := os.ReadFile(filepath.Join(r.root, id, stateFile))
	if errors.Is(err, fs.ErrNotExist) {
		return "", "", nil // runc says what is wrong
	}
	if err != nil {
		return "", "", err
	}
	var state, config map[string]json.RawMessage
	var namespaces []struct {
		Type string `json:"type"`
		Path string `json:"path"`
	}
	if json.Unmarshal(b, &state) != nil || json.Unmarshal(state["config"], &config) != nil || json.Unmarshal(config["namespaces"], &namespaces) != nil {
		return "", "", nil // another runtime's, or a later runc's
	}
	users := false
	others := namespaces[:0:0]
	for _, ns := range namespaces {
		users = users || ns.Type == "NEWUSER"
		if ns.Type == "NEWNET" {
			network = ns.Path
			continue
		}
		others = append(others, ns)
	}
	if !users || network == "" {
		return "", "", nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), versionTimeout)
	defer cancel()
	version, err := r.Version(ctx)
	if err != nil || !strings.HasPrefix(version, "1.0.") && !strings.HasPrefix(version, "1.1.") {
		return "", "", err
	}
	if config["namespaces"], err = json.Marshal(others); err != nil {
		return "", "", err
	}
	if state["config"], err = json.Marshal(config); err != nil {
		return "", "", err
	}
	if b, err = json.Marshal(state); err != nil {
		return "", "", err
	}
	root = filepath.Join(dir, "root")
	if err := os.MkdirAll(filepath.Join(root, id), 0o700); err != nil {
		return "", "", err
	}
	if err := os.WriteFile(filepath.Join(root, id, stateFile), b, 0o600); err != nil {
		return "", "", fmt.Errorf("prepare a command for the group's network: %w", err)
	}
	return root, network, nil
}
