package admission

import (
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/taskconfig"
	"github.com/joulecloud/joule/settlement/nomad"
)

// checkConfig refuses a config that Nomad's servers pass unread, and with which the task would fail on every host.
// It runs the checks of the task's start in their order: the Nomad client's, the driver's, and the servers' for the lease.
func checkConfig(at *site, task *api.Task) error {
	config, open, err := taskconfig.Decode(task.Config)
	if err != nil {
		return err
	}
	for _, v := range open {
		if err := at.checkVariables(v.Text); err != nil {
			return fmt.Errorf("%s: %w", v.Path, err)
		}
	}
	settings, err := config.Resolve(placementOf(at.group, task))
	if err != nil {
		return err
	}
	if err := checkImageFile(at, settings.Image); err != nil {
		return err
	}
	if err := nomad.CheckTask(at.group, task); err != nil {
		return err
	}
	keepOnSharedNetworks(at, config, settings)
	return nil
}

// placementOf returns what Nomad will give a task on any host.
func placementOf(group *api.TaskGroup, task *api.Task) *taskconfig.Placement {
	resources := value(task.Resources)
	mode, _ := task.Config["network_mode"].(string)
	dir := "/allocation/" + task.Name
	return &taskconfig.Placement{
		AllocID:      "${NOMAD_ALLOC_ID}",
		Dirs:         taskconfig.Dirs{Task: dir, Local: dir + "/local", Secrets: dir + "/secrets", Alloc: "/allocation/alloc"},
		MemoryMiB:    roomOf(task).MemoryMiB,
		MemoryMax:    int64(value(resources.MemoryMaxMB)),
		HasGPU:       len(resources.Devices) > 0,
		GroupNetwork: hasOwnNetwork(group) || strings.Contains(mode, "${"), // a variable may give the task a network of its own
		Ports:        slices.Concat(portLabels(group.Networks), portLabels(resources.Networks)),
	}
}

// checkImageFile refuses an image in a file that nothing can have put into the task's local/.
func checkImageFile(at *site, ref string) error {
	image, _ := taskconfig.ParseImage(ref) // Resolve has checked it, unless it is empty
	isLocal := strings.HasPrefix(strings.TrimPrefix(image.Path, "/"), "local/")
	if isLocal && len(at.task.Templates) == 0 && !at.mayHaveFiles() {
		return fmt.Errorf("load or image: no host has this file (got %.100q): download it as an artifact, or name an image in a registry", image.Path)
	}
	return nil
}

// keepOnSharedNetworks keeps a task that needs its host's network on the hosts that share it.
func keepOnSharedNetworks(at *site, config *taskconfig.Config, settings *taskconfig.Settings) {
	if !settings.NetworkHost {
		return
	}
	if config.NetworkMode != "host" {
		at.warn(`with ports or another task's network but no bridge, the task runs only on hosts that share their network: to use any host, write mode = "bridge" in the group's network block`)
	}
	require(at.group, hostNetworkAttribute)
}
