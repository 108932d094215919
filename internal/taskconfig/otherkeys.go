package taskconfig

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// OtherKeys are the Docker and Podman keys that a stranger's host can't honour. Values that
// ask for what is the case anyway are accepted.
type OtherKeys struct {
	Privileged      bool     `codec:"privileged"`
	PidMode         string   `codec:"pid_mode"`
	IPCMode         string   `codec:"ipc_mode"`
	UTSMode         string   `codec:"uts_mode"`
	UsernsMode      string   `codec:"userns_mode"`
	Userns          string   `codec:"userns"`
	CgroupNS        string   `codec:"cgroupns"`
	SecurityOpt     []string `codec:"security_opt"`
	SELinuxOpts     []string `codec:"selinux_opts"`
	AppArmorProfile string   `codec:"apparmor_profile"`

	CPUSetCPUs        string   `codec:"cpuset_cpus"`
	MemoryReservation string   `codec:"memory_reservation"`
	MemorySwap        string   `codec:"memory_swap"`
	MemorySwappiness  *int64   `codec:"memory_swappiness"`
	MacAddress        string   `codec:"mac_address"`
	StaticMAC         string   `codec:"static_mac"`
	IPv4Address       string   `codec:"ipv4_address"`
	IPv6Address       string   `codec:"ipv6_address"`
	StaticIPs         []string `codec:"static_ips"`
	AdvertiseIPv6     bool     `codec:"advertise_ipv6_address"`
	NetworkAliases    []string `codec:"network_aliases"`
	Isolation         string   `codec:"isolation"`
	Socket            string   `codec:"socket"`
	OS                string   `codec:"os"`
	Arch              string   `codec:"arch"`
	Variant           string   `codec:"variant"`
}

const (
	adviceAddress = "a group's addresses are Nomad's: write mode = \"bridge\" in its network block, and find it by a service"
	adviceMemory  = "write memory and memory_max in the task's resources"
)

// harmlessSecurity are the security_opt that ask for what is so already: tasks have no
// profile of AppArmor or SELinux, and never gain privileges.
var harmlessSecurity = []string{"no-new-privileges", "no-new-privileges=true", "no-new-privileges:true", "apparmor=unconfined", "apparmor:unconfined",
	"label=disable", "label:disable", "seccomp=builtin"}

// CheckOtherKeys returns an error for each unsupported value, with what to write instead.
func CheckOtherKeys(k *OtherKeys) error {
	var faults []error
	refuse := func(name string, got any, instead string) {
		faults = append(faults, fmt.Errorf("%s: %s (got %v)", name, instead, got))
	}
	if k.Privileged {
		refuse("privileged", true, "a task isn't privileged on another's machine: leave it out, and name what the program needs by cap_add, a device block or volumes")
	}
	if k.MemorySwappiness != nil {
		refuse("memory_swappiness", *k.MemorySwappiness, "the host's memory is the supplier's: "+adviceMemory)
	}
	if k.AdvertiseIPv6 {
		refuse("advertise_ipv6_address", true, adviceAddress)
	}
	own := "a task has its own, not the host's: leave it out"
	for _, f := range []struct {
		name, got string
		harmless  []string
		instead   string
	}{
		{"pid_mode", k.PidMode, []string{"private"}, own},
		{"ipc_mode", k.IPCMode, []string{"private", "shareable"}, "a task has its own, not the host's: leave it out; tasks of one group share files in /alloc"},
		{"uts_mode", k.UTSMode, []string{"private"}, own},
		{"userns_mode", k.UsernsMode, []string{"private", "auto"}, own},
		{"userns", k.Userns, []string{"private", "auto"}, own},
		{"cgroupns", k.CgroupNS, []string{"private"}, own},
		{"apparmor_profile", k.AppArmorProfile, []string{"unconfined"}, "the host's profiles are the supplier's: leave it out"},
		{"selinux_opts", strings.Join(k.SELinuxOpts, ", "), []string{"disable"}, "the host's labels are the supplier's: leave it out"},
		{"cpuset_cpus", k.CPUSetCPUs, nil, "write cores in the task's resources"},
		{"memory_reservation", k.MemoryReservation, nil, adviceMemory},
		{"memory_swap", k.MemorySwap, nil, "a task's memory has no swap: " + adviceMemory},
		{"mac_address", k.MacAddress, nil, adviceAddress},
		{"static_mac", k.StaticMAC, nil, adviceAddress},
		{"ipv4_address", k.IPv4Address, nil, adviceAddress},
		{"ipv6_address", k.IPv6Address, nil, adviceAddress},
		{"static_ips", strings.Join(k.StaticIPs, ", "), nil, adviceAddress},
		{"network_aliases", strings.Join(k.NetworkAliases, ", "), nil, "tasks find each other in one group with mode = \"bridge\" at 127.0.0.1, else by services"},
		{"isolation", k.Isolation, nil, "is for Windows: leave it out"},
		{"socket", k.Socket, []string{"default"}, "there is no Podman here: leave it out"},
		{"os", k.OS, []string{"linux"}, "images are run for Linux"},
		{"arch", k.Arch, nil, "the image's is the host's: constrain the job to hosts with the right ${attr.cpu.arch}"},
		{"variant", k.Variant, nil, "the image's is the host's: leave it out"},
	} {
		if f.got != "" && !slices.Contains(f.harmless, f.got) {
			refuse(f.name, fmt.Sprintf("%q", f.got), f.instead)
		}
	}
	for i, o := range k.SecurityOpt {
		if !slices.Contains(harmlessSecurity, o) {
			refuse(fmt.Sprintf("security_opt[%d]", i), fmt.Sprintf("%q", o), "what keeps tasks from the host is the supplier's to choose: leave it out")
		}
	}
	return errors.Join(faults...)
}
