package cni

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"time"
)

// A Network is an allocation's part of Nomad's bridge network. Its set-up may be incomplete.
type Network struct {
	AllocID   string
	Namespace *os.File
	Addresses []netip.Addr
}

type object = map[string]any

// pluginWait bounds a plugin's run, which waits for others' changes to the firewall.
const pluginWait = 10 * time.Second

// Release has the plugins in pluginPath, a list of directories, remove a network's interface, firewall rules and addresses.
// CNI keeps Nomad's settings only after a complete set-up, so Release passes those by which the plugins find their work.
func Release(pluginPath string, n Network) error {
	var ips []object
	for _, address := range n.Addresses {
		ips = append(ips, object{"address": netip.PrefixFrom(address, address.BitLen())})
	}
	anyRange := [][]object{{{"subnet": "172.26.64.0/20"}}} // addresses are found by the allocation's ID, and so are ports
	anyPort := []object{{"hostPort": 1, "containerPort": 1, "protocol": "tcp"}}
	ipam := object{"type": "host-local", "ranges": anyRange}
	var faults []error
	for _, config := range []object{
		{"type": "portmap", "runtimeConfig": object{"portMappings": anyPort}},
		{"type": "firewall", "backend": "iptables", "prevResult": object{"ips": ips}},
		{"type": "bridge", "ipMasq": true, "ipam": ipam},
		// Nomad 1.11 keeps the addresses in another directory than 1.6.
		{"type": "host-local", "ipam": object{"type": "host-local", "ranges": anyRange, "dataDir": "/var/run/cni"}},
	} {
		if err := runDelete(pluginPath, n, config); err != nil {
			faults = append(faults, fmt.Errorf("CNI's plugin %s: %w", config["type"], err))
		}
	}
	return errors.Join(faults...)
}

func runDelete(pluginPath string, n Network, config object) error {
	program, err := findPlugin(pluginPath, fmt.Sprint(config["type"]))
	if err != nil {
		return err
	}
	config["cniVersion"], config["name"] = "0.4.0", "nomad"
	input, err := json.Marshal(config)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), pluginWait)
	defer cancel()
	plugin := exec.CommandContext(ctx, program)
	plugin.Stdin = bytes.NewReader(input)
	plugin.ExtraFiles = []*os.File{n.Namespace}
	plugin.Env = append(os.Environ(), "CNI_COMMAND=DEL", "CNI_CONTAINERID="+n.AllocID, "CNI_NETNS=/proc/self/fd/3", "CNI_IFNAME=eth0", "CNI_PATH="+pluginPath)
	plugin.WaitDelay = time.Second // its iptables may outlive it
	output, err := plugin.CombinedOutput()
	if err != nil {
		return fmt.Errorf("%w: %s", err, bytes.TrimSpace(output))
	}
	return nil
}

func findPlugin(pluginPath, name string) (string, error) {
	for _, dir := range filepath.SplitList(pluginPath) {
		program := filepath.Join(dir, name)
		if _, err := os.Stat(program); err == nil {
			return program, nil
		}
	}
	return "", fmt.Errorf("it isn't in %s", pluginPath)
}
