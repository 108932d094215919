package nomadguard

import (
	"cmp"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"

	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/oci"
)

// nomadNetnsDir is where Nomad mounts each allocation's network namespace, under the allocation's ID.
const nomadNetnsDir = "/var/run/netns"

var networkStatusKey = []byte("network_status")

// networkStatus has the fields of Nomad's AllocNetworkStatus that a namespace shows.
type networkStatus struct{ InterfaceName, Address, AddressIPv6 string }

// repairNetwork stores the status of an allocation's network. A client stores that only once a minute, and
// Nomad 1.11 fails an allocation that has a namespace but no status.
func repairNetwork(b *bbolt.Bucket, a *allocation, dir string) error {
	if b.Get(networkStatusKey) != nil {
		return nil
	}
	path := filepath.Join(dir, a.ID)
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	status, err := readNetwork(path)
	if err != nil {
		return err
	}
	if status.InterfaceName == "" && !a.begun {
		// The client has ended before CNI's plugins ran. The next one runs them only in a namespace that it has created.
		return errors.Join(unix.Unmount(path, unix.MNT_DETACH), os.Remove(path))
	}
	return edit(b, networkStatusKey, func(entry map[string]any) { entry["NetworkStatus"] = status })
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
