package client

import (
	"maps"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func TestRoster(t *testing.T) {
	const a, alias, b, c, moved = "https://a", "https://alias", "https://b", "https://c", "https://moved"
	r := NewRoster([]string{a + "/", alias}, nil)
	hear := func(url, id string, servers Servers) {
		m := &joulev1.Membership{SenderId: id}
		for id, url := range servers {
			m.Servers = append(m.Servers, &joulev1.ServerAddress{Id: id, Url: url})
		}
		r.Heard(url, m)
	}
	want := func(when string, want Servers) {
		t.Helper()
		if got, _ := r.update(true); !maps.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", when, got, want)
		}
	}
	hear(a, "A", Servers{"A": a, "B": b, "C": c})
	want("a configured server hasn't answered yet", nil)
	hear(alias, "B", nil)
	want("it is B", Servers{"C": c})
	r.Lost(alias)
	want("B is away", Servers{"C": c})
	r.Lost(a)
	want("all are away", Servers{"C": c})
	hear(a, "A", Servers{"A": a, "B": moved, "C": ""})
	want("B has moved, and A hasn't heard C", Servers{"B": moved, "C": c})
	hear(a, "A", Servers{"A": a, "1": "http://plain", "2": "https://127.0.0.1:7433", "3": "https://x/path", "4": "https://u@x", "5": "https://x:0", "6": "::"})
	want("B and C have left, and the others can't be used", nil)
}
