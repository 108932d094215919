package hostfront

import (
	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/internal/admission"
)

// refuseLeavingPaths makes an allocation fail on its host if a task's name or paths leave its directories. Such a
// job didn't pass today's admission. Nomad's client would act on them before it calls the driver, but it
// creates no file for an allocation with an unknown driver.
func refuseLeavingPaths(task object) {
	if task == nil {
		return
	}
	if err := admission.CheckPaths(pathsOf(task)); err != nil {
		task["Driver"] = "refused by Joule: " + err.Error()
	}
}

// pathsOf returns the fields of a task that become paths on a host.
func pathsOf(task object) *api.Task {
	paths := &api.Task{Name: text(task["Name"])}
	templates, _ := list(task["Templates"]) // Nomad has validated the job
	for _, t := range templates {
		paths.Templates = append(paths.Templates, &api.Template{SourcePath: new(text(t["SourcePath"])), DestPath: new(text(t["DestPath"]))})
	}
	artifacts, _ := list(task["Artifacts"])
	for _, artifact := range artifacts {
		paths.Artifacts = append(paths.Artifacts, &api.TaskArtifact{RelativeDest: new(text(artifact["RelativeDest"]))})
	}
	paths.DispatchPayload = &api.DispatchPayloadConfig{File: text(child(task["DispatchPayload"])["File"])}
	identities, _ := list(task["Identities"])
	for _, identity := range append(identities, child(task["Identity"])) {
		paths.Identities = append(paths.Identities, &api.WorkloadIdentity{Name: text(identity["Name"]), File: true, Filepath: text(identity["Filepath"])})
	}
	return paths
}
