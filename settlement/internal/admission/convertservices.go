package admission

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/confinement"
)

// httpChecksMax bounds the work that a group's checks cause in hostd.
const httpChecksMax = 20

func (c *conversion) convertServices(prefix string, services []*api.Service, ports checkable) {
	for _, service := range services {
		if service == nil {
			continue
		}
		field := prefix + within("service", service.Name)
		if service.Provider == "consul" { // Nomad's client library fills that in by default
			service.Provider = nomadProvider
			c.warn(field+"provider", "Joule has no Consul, so the service is registered in Nomad")
		}
		if service.AddressMode == "driver" {
			service.AddressMode, service.PortLabel = "host", labelOfPort(c.group.Networks, service.PortLabel)
			c.warn(field+"address_mode", `"driver" became "host", since a container has no address of its own`)
		}
		c.dropWarningStates(field, &service.OnUpdate, service.CheckRestart)
		kept := service.Checks[:0]
		for _, check := range service.Checks {
			if err := c.convertCheck(field+"check", service, &check, ports); err != nil {
				c.warn(field+"check", "the %.16q check was removed, so deployments don't wait for it: %v", check.Type, err)
				continue
			}
			kept = append(kept, check)
		}
		service.Checks = kept
	}
}

// convertCheck turns a check into one that hosts can run, or says why it can't.
func (c *conversion) convertCheck(field string, service *api.Service, check *api.ServiceCheck, ports checkable) error {
	kind := strings.ToLower(check.Type)
	converted := *check
	if kind == "http" || kind == "grpc" || kind == "tcp" {
		converted.Type = "tcp"
	}
	if check.AddressMode == "driver" {
		converted.AddressMode, converted.PortLabel = "", labelOfPort(c.group.Networks, check.PortLabel)
	}
	// In Nomad, a check takes its service's port but not its mode, and would look for a number on the host.
	if check.AddressMode == "" && service.AddressMode == "alloc" && !ports.has(cmp.Or(check.PortLabel, service.PortLabel), "") {
		converted.AddressMode = "alloc"
	}
	if err := checkServiceCheck(service, converted, ports); err != nil {
		return err
	}
	if kind == "http" || check.Header[confinement.CheckHeader] != nil {
		c.httpChecks++
		if c.httpChecks > httpChecksMax {
			return fmt.Errorf("a group may have %d HTTP checks", httpChecksMax)
		}
	}
	*check = converted
	switch kind {
	case "http":
		if check.Header == nil {
			check.Header = map[string][]string{}
		}
		check.Header[confinement.CheckHeader] = []string{"http"}
		c.warn(field, `is stored as a "tcp" check with the header %s, and hosts send its request within the group's network. Hosts before release 0.8 only connect`, confinement.CheckHeader)
	case "grpc":
		c.warn(field, `"grpc" became "tcp", which only connects`)
	}
	if check.Expose || check.TLSServerName != "" || check.SuccessBeforePassing+check.FailuresBeforeCritical+check.FailuresBeforeWarning != 0 {
		c.warn(field, "expose, tls_server_name and the counts of successes and failures were removed, since they need Consul")
	}
	check.Expose, check.TLSServerName = false, ""
	check.TLSSkipVerify = false // hostd verifies no certificate, and Nomad 1.6 refuses the field
	check.SuccessBeforePassing, check.FailuresBeforeCritical, check.FailuresBeforeWarning = 0, 0, 0
	c.dropWarningStates(field+": ", &check.OnUpdate, check.CheckRestart)
	return nil
}

// dropWarningStates removes what Nomad refuses for its own checks, which either pass or fail.
func (c *conversion) dropWarningStates(prefix string, onUpdate *string, restart *api.CheckRestart) {
	if *onUpdate == api.OnUpdateIgnoreWarn {
		*onUpdate = api.OnUpdateRequireHealthy
		c.warn(prefix+"on_update", "became %q, since only Consul's checks have warnings", *onUpdate)
	}
	if value(restart).IgnoreWarnings {
		restart.IgnoreWarnings = false
		c.warn(prefix+"check_restart.ignore_warnings", "was removed, since only Consul's checks have warnings")
	}
}
