package serversetup

import "testing"

func TestALoopbackPortStaysPrivate(t *testing.T) {
	for address, want := range map[string]string{"127.0.0.1:8080": "127.0.0.1:8080", "[::1]:80": "[::1]:80", "localhost:80": "localhost:80", "203.0.113.7:80": ":80", "": ""} {
		if got := listenAddress(address, ""); got != want {
			t.Errorf("%q: got %q, want %q", address, got, want)
		}
	}
}
