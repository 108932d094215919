package cluster

import "testing"

func TestDialable(t *testing.T) {
	for api, want := range map[string]string{
		"https://s1.example": "https://s1.example", "https://0.0.0.0:7433": "https://10.0.0.1:7433",
		"http://[::]:7433": "http://10.0.0.1:7433", "http://:7433": "http://10.0.0.1:7433", "": "",
	} {
		if got := dialable(api, "10.0.0.1:7434"); got != want {
			t.Errorf("%q: got %q, want %q", api, got, want)
		}
	}
}
