package gateway

import "testing"

// W8: both addresses of a service are served, and one that authorities accept gets a certificate.
func TestOneAddressIsCertified(t *testing.T) {
	table := NewTable("run.example", DefaultLimits(), nowhere{})
	v := table.addView()
	v.connected()
	a, b, c := said(1, 7, 1, running, "shop.example"), said(2, 8, 1, running), said(3, 9, 1, running)
	a.Address, a.FlatAddress = "web.shop.acme", "web--shop--acme"
	b.Address, b.FlatAddress = "ui.shop.acme", "ui--shop--acme"
	c.Address, c.FlatAddress = "web.eu--1.acme", "web-eu--1-acme-01234567"
	v.apply(whole(a, b, c))
	for address, want := range map[string]bool{a.Address: true, a.FlatAddress: false, b.Address: true, b.FlatAddress: false, c.Address: false, c.FlatAddress: true} {
		if name := address + ".run.example"; !table.Serves(name) || table.Certifies(name) != want {
			t.Errorf("%s: served %t, certified %t", name, table.Serves(name), table.Certifies(name))
		}
	}
	if !table.Certifies("shop.example") || table.Certifies("other.example") {
		t.Error("want certificates for customers' own names, and for no others")
	}
}
