package admission

import (
	"path"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/confinement"
)

const guardedClient = "${attr." + confinement.GuardAttribute + "}"

// hostPath is a field of a job that names a file on the host.
type hostPath struct{ field, path string }

// hostPaths lists the files that a host's Nomad client reads or writes for a task, from the task's directory.
func hostPaths(task *api.Task) (paths []hostPath) {
	for _, t := range task.Templates {
		field := within("template", value(t.DestPath))
		paths = append(paths, hostPath{field + "destination", value(t.DestPath)}, hostPath{field + "source", value(t.SourcePath)})
	}
	for _, artifact := range task.Artifacts {
		paths = append(paths, hostPath{"artifact.destination", value(artifact.RelativeDest)})
	}
	if payload := task.DispatchPayload; payload != nil {
		paths = append(paths, hostPath{"dispatch_payload.file", "local/" + payload.File})
	}
	for _, identity := range identitiesOf(task) {
		if identity.File {
			paths = append(paths, hostPath{"identity.filepath", identity.Filepath})
		}
	}
	return paths
}

func identitiesOf(task *api.Task) []*api.WorkloadIdentity {
	if task.Identity == nil {
		return task.Identities
	}
	return append(slices.Clone(task.Identities), task.Identity)
}

// CheckPaths refuses a task whose name or paths would lead a host's Nomad client out of the task's directories.
func CheckPaths(task *api.Task) error {
	if err := confinement.CheckTaskName(task.Name); err != nil {
		return refuse("name", "%v", err)
	}
	for _, p := range hostPaths(task) {
		if _, err := confinement.TaskPath(p.path); err != nil {
			return refuse(p.field, "%v", err)
		}
	}
	for _, t := range task.Templates {
		if source := value(t.SourcePath); path.IsAbs(source) {
			return refuse(within("template", value(t.DestPath))+"source", "must be relative to the task's directory (got %.100q)", source)
		}
	}
	for _, identity := range identitiesOf(task) {
		if strings.ContainsAny(identity.Name, `/\`) { // it is part of the token's file name
			return refuse("identity.name", "must have no slash (got %.64q)", identity.Name)
		}
	}
	return nil
}

// requireGuardedClients keeps a group for which the Nomad client writes files on hosts where it follows no link.
func requireGuardedClients(group *api.TaskGroup) {
	if hasHostPaths(group) {
		require(group, guardedClient)
	}
}

func hasHostPaths(group *api.TaskGroup) bool {
	return slices.ContainsFunc(group.Tasks, func(task *api.Task) bool { return len(hostPaths(task)) > 0 })
}

// MayReachUnguardedClient reports whether a stored job needs guarded Nomad clients, but doesn't ask for them.
// It was submitted to Joule 0.5 or before, or with a Nomad token.
func MayReachUnguardedClient(job *api.Job) bool {
	return slices.ContainsFunc(job.TaskGroups, func(group *api.TaskGroup) bool {
		return hasHostPaths(group) && !requires(group, guardedClient)
	})
}
