package joulev1

import "strings"

// ShortAddresses returns two more addresses of a service whose group is called like its job:
// JOB.NAMESPACE and JOB--NAMESPACE. Other services get their own two back. Servers and gateways both
// derive them.
func ShortAddresses(address, flat string) (_, _ string) {
	group, rest, _ := strings.Cut(address, ".")
	if !strings.HasPrefix(rest, group+".") {
		return address, flat
	}
	if flat == strings.ReplaceAll(address, ".", "--") { // else it was ambiguous or too long, and has a hash
		flat = strings.TrimPrefix(flat, group+"--")
	}
	return rest, flat
}
