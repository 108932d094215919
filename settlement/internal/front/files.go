package front

import (
	"net/http"
	"path"
	"path/filepath"
	"slices"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/confinement"
	"github.com/joulecloud/joule/settlement/internal/tenants"
	"github.com/joulecloud/joule/settlement/nomad"
)

// logsDir is read-only in tasks, so it holds no link on any host.
const logsDir = "alloc/logs"

// readFiles checks a call of the file API. A host whose Nomad client would follow a task's links serves only logs.
func readFiles(r *request) error {
	var alloc struct{ Namespace, NodeID string }
	err := r.read("/v1/allocation/"+r.id, nil, &alloc)
	if err != nil && tenants.StatusOf(err) != http.StatusNotFound {
		return err
	}
	if alloc.Namespace != r.customer.Namespace {
		return refuse(http.StatusNotFound, "allocation not found")
	}
	asked := r.query.Get("path")
	file := path.Join(".", asked)
	if !filepath.IsLocal(file) {
		return denied("path: must be in the allocation's directory (got %.100q)", asked)
	}
	if asked != "" {
		r.query.Set("path", file) // Nomad gets only what was checked
	}
	if file == logsDir || path.Dir(file) == logsDir {
		return nil
	}
	var node api.Node // not the mirror's: it may be behind
	if err := r.read("/v1/node/"+alloc.NodeID, nil, &node); err != nil && tenants.StatusOf(err) != http.StatusNotFound {
		return err
	}
	if node.Attributes[confinement.GuardAttribute] != "true" {
		return denied("the allocation's host isn't protected yet, so it serves only %s: use `nomad alloc exec` to read other files", logsDir)
	}
	return nil
}

// someHostIsUnguarded reports whether a host that takes work has a Nomad client without the guard.
func (f *Front) someHostIsUnguarded() bool {
	return slices.ContainsFunc(f.Tenants.State.Hosts(), func(node *nomad.Node) bool { return node.Open && node.Unguarded })
}
