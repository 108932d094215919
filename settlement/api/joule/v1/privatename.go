package joulev1

import "strings"

// PrivateName returns the name by which its customer's tasks reach the service: its address, with
// "internal" in place of the namespace.
func (x *Service) PrivateName() string {
	address := x.GetAddress()
	return address[:strings.LastIndexByte(address, '.')+1] + "internal"
}
