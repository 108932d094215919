package nomadguard

import (
	"cmp"
	"errors"
	"net"
	"net/netip"
	"os"

	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/internal/cni"
	"github.com/joulecloud/joule/driver/oci"
)

// nomadNetnsDir is where Nomad mounts each allocation's network namespace, under the allocation's ID.
const nomadNetnsDir = "/var/run/netns"

// noAddress leads nowhere. With an empty address, the client would send a job's TCP checks to the host itself.
const noAddress = "192.0.2.0"

var networkStatusKey = []byte("network_status")

// networkStatus has the fields of Nomad's AllocNetworkStatus that a namespace shows.
type networkStatus struct{ InterfaceName, Address, AddressIPv6 string }

// repairNetwork lets the next client find the network at path, or releases a network that this client would mishandle.
func repairNetwork(b *bbolt.Bucket, a *allocation, path, cniPath string) error {
	// A client sets a network up only in a namespace that it has created, and removes only a network that it has set up or
	// restored. So one that is half made would stay so, and one of an ended allocation would keep the host's ports.
	if !a.begun || !a.live {
		return releaseNetwork(a.ID, path, cniPath)
	}
	// A client stores the status only once a minute, and Nomad 1.11 fails an allocation that has a namespace but no status.
	if b.Get(networkStatusKey) != nil {
		return nil
	}
	status, err := readNetwork(path)
	if err != nil {
		return err
	}
	status.Address = cmp.Or(status.Address, noAddress)
	return edit(b, networkStatusKey, func(entry map[string]any) { entry["NetworkStatus"] = status })
}

func releaseNetwork(allocID, path, cniPath string) error {
	status, readErr := readNetwork(path)
	// The open file keeps the namespace alive once its path is gone. The CNI plugins still need to enter it.
	namespace, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = namespace.Close() }()
	// The path goes first. While it exists, hostd restores the rules of a task that still runs.
	err = unix.Unmount(path, unix.MNT_DETACH)
	if errors.Is(err, unix.EINVAL) { // the client has ended before it mounted the namespace
		return os.Remove(path)
	}
	if err := errors.Join(err, os.Remove(path)); err != nil {
		return err
	}
	network := cni.Network{AllocID: allocID, Namespace: namespace}
	for _, text := range []string{status.Address, status.AddressIPv6} {
		if address, err := netip.ParseAddr(text); err == nil {
			network.Addresses = append(network.Addresses, address)
		}
	}
	return errors.Join(readErr, cni.Release(cniPath, network))
}

// readNetwork describes the first interface of a namespace that has an address.
func readNetwork(path string) (status networkStatus, _ error) {
	err := oci.InNetwork(path, func() error {
		interfaces, err := net.Interfaces()
		if err != nil {
			return err
		}
		for _, i := range interfaces {
			addresses, err := i.Addrs()
			if err != nil {
				return err
			}
			status = statusOf(i.Name, addresses)
			if status.InterfaceName != "" {
				break
			}
		}
		return nil
	})
	return status, err
}

func statusOf(name string, addresses []net.Addr) (status networkStatus) {
	for _, address := range addresses {
		prefix, ok := address.(*net.IPNet)
		if !ok || !prefix.IP.IsGlobalUnicast() {
			continue
		}
		status.InterfaceName = name
		if prefix.IP.To4() != nil {
			status.Address = prefix.IP.String()
		} else {
			status.AddressIPv6 = prefix.IP.String()
		}
	}
	status.Address = cmp.Or(status.Address, status.AddressIPv6) // as Nomad has it
	return status
}
