package admission

import (
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
)

// The only Consul or Vault that a host's Nomad client could find is the supplier's own.

const nomadProvider = "nomad"

// avoidConsul gives a group's services Nomad's provider where the default would be Consul, and removes its consul blocks.
func avoidConsul(group *api.TaskGroup) (warnings []string) {
	warnings = defaultToNomadProvider("", group.Services)
	if isConfigured(group.Consul) {
		warnings = append(warnings, "consul: is ignored, since Joule has no Consul")
	}
	group.Consul = nil
	for _, task := range group.Tasks {
		prefix := within("task", task.Name)
		warnings = append(warnings, defaultToNomadProvider(prefix, task.Services)...)
		if task.Consul != nil {
			warnings = append(warnings, prefix+"consul: is ignored, since Joule has no Consul")
		}
		task.Consul = nil
	}
	return warnings
}

func defaultToNomadProvider(prefix string, services []*api.Service) (warnings []string) {
	for _, service := range services {
		if service.Provider == "" {
			service.Provider = nomadProvider
			warnings = append(warnings, prefix+within("service", service.Name)+
				`provider: Joule has no Consul, so the service is registered in Nomad. Set provider = "nomad" to confirm that`)
		}
	}
	return warnings
}

// isConfigured tells a group's own consul block from the one that Nomad and its client library add to every group.
func isConfigured(c *api.Consul) bool {
	return c != nil && (c.Namespace != "" || c.Partition != "" || !slices.Contains([]string{"", "default"}, c.Cluster))
}

func isDefaultIdentity(name string) bool { return name == "" || name == "default" }

// moveDefaultIdentity does what the parser of job files does from Nomad 1.7 on. The parser of our packaged Nomad
// leaves that identity in the list, which its own server ignores.
func moveDefaultIdentity(task *api.Task) {
	i := slices.IndexFunc(task.Identities, func(identity *api.WorkloadIdentity) bool { return identity != nil && isDefaultIdentity(identity.Name) })
	if i >= 0 && task.Identity == nil {
		task.Identity = task.Identities[i]
		task.Identities = slices.Delete(task.Identities, i, i+1)
	}
}

// checkIdentities refuses the identities with which the Nomad client would log in to Consul or Vault.
func checkIdentities(identities []*api.WorkloadIdentity) error {
	for _, identity := range identities {
		if identity == nil {
			return refuse("identity", "must not be null")
		}
		if strings.HasPrefix(identity.Name, "consul_") || strings.HasPrefix(identity.Name, "vault_") {
			return refuse("identity.name", "Joule has neither Consul nor Vault (got %.64q)", identity.Name)
		}
	}
	return nil
}
