package doctor

import (
	"strings"
	"testing"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/hostd"
)

// What hostd tells Nomad is shown with what to do about it, once.
func TestHostdsProblems(t *testing.T) {
	a := hostapi.GPUDevice{UUID: "GPU-a"}
	for _, tt := range []struct {
		name string
		info hostapi.HostInfo
		want string
	}{
		{"found here, too", hostapi.HostInfo{Problems: []string{"/data is full: make room"}}, ""},
		{"a clock", hostapi.HostInfo{Problems: []string{"this host's clock is 10m0s behind the settlement servers': put the clock right"}},
			"fail hostd / problems: this host's clock is 10m0s behind the settlement servers'\n    put the clock right\n"},
		{"no offer", hostapi.HostInfo{Problems: []string{"settlement gives this host no new lease: it has no offer"}},
			"fail hostd / problems: settlement gives this host no new lease: it has no offer\n    see the findings about the servers\n"},
		{"stake", hostapi.HostInfo{Problems: []string{"settlement gives this host no new lease: its supplier west has too little at stake for another lease: see joule stake show west"}},
			"fail hostd / problems: settlement gives this host no new lease: its supplier west has too little at stake for another lease\n    see joule stake show west\n"},
		{"anything else", hostapi.HostInfo{Problems: []string{"runtime \"runc\": it fails: badly"}},
			"fail hostd / problems: runtime \"runc\": it fails: badly\n    until it is solved the host takes no tasks\n"},
		{"one of two cards", hostapi.HostInfo{GPU: &hostapi.GPUInfo{Devices: []hostapi.GPUDevice{a}, Problems: []string{
			"GPU 1 can't be asked: GPU is lost", "GPU GPU-b (RTX) is gone: reboot; if it doesn't come back, see the card's power and slot"}}},
			"warn hostd / GPUs: GPU 1 can't be asked: GPU is lost\n    reboot; if it happens again, check the card's power and slot\n" +
				"warn hostd / GPUs: GPU GPU-b (RTX) is gone\n    reboot; if it doesn't come back, see the card's power and slot\n"},
		{"the only card is faulty", hostapi.HostInfo{GPU: &hostapi.GPUInfo{Devices: []hostapi.GPUDevice{{Withheld: "faulty"}},
			Problems: []string{"GPU GPU-a has 7 uncorrectable memory errors: reset it, or replace it"}}},
			"fail hostd / GPUs: GPU GPU-a has 7 uncorrectable memory errors\n    reset it, or replace it\n"},
		{"the owner uses the only card", hostapi.HostInfo{GPU: &hostapi.GPUInfo{Devices: []hostapi.GPUDevice{
			{Verdict: "occupied", Withheld: "GPU GPU-a is in its owner's use: it is sold again later"}}}},
			"warn hostd / GPUs: GPU GPU-a is in its owner's use\n    it is sold again later\n"},
		{"no card can be sold", hostapi.HostInfo{GPU: &hostapi.GPUInfo{Problems: []string{"the GPUs are not known: Driver/library version mismatch"}}},
			"fail hostd / GPUs: the GPUs are not known: Driver/library version mismatch\n    reboot: NVIDIA's driver was upgraded, and the old one is still loaded\n"},
	} {
		e := &examination{area: "hostd", report: &Report{}, faults: hostd.Faults{{Field: "data_dir", Problem: "/data is full", Advice: "make room"}}}
		e.reportProblems(&tt.info)
		if got := render(e.report, "/nowhere"); got != tt.want {
			t.Errorf("%s: got\n%s\nwant\n%s", tt.name, got, tt.want)
		}
	}
}

// Where users reach no service, there is what to do about it.
func TestUsersOfServices(t *testing.T) {
	g := hostapi.GatewayState{Gateway: hostapi.Gateway{Address: "gw:443"}, Error: "gateway gw:443: no route to host"}
	relay := func(all ...hostapi.GatewayState) []hostapi.RelayStatus {
		return []hostapi.RelayStatus{{Streams: 3, Gateways: all}}
	}
	for want, info := range map[string]hostapi.HostInfo{
		"": {},
		"ok hostd / users: gateways are connected, 3 user connections\n":                                                                         {Relays: relay(g)},
		"warn hostd / users: no user reaches its services: no relay runs\n    hostd starts one within seconds; see /d/relay.log if it doesn't\n": {UsersFault: "no relay runs"},
		"warn hostd / users: no user reaches its services: none of 1 gateways can be reached\n    allow outbound connections to those addresses, or ask the operator\n": {
			UsersFault: "none of 1 gateways can be reached", Relays: relay(g)},
		"warn hostd / users: no user reaches its services: none is named\n    the operator runs a joule gateway; nothing is to be done here\n": {UsersFault: "none is named", Relays: relay()},
	} {
		e := &examination{sys: &System{Root: t.TempDir()}, area: "hostd", report: &Report{}, cfg: hostd.Config{DataDir: "/d"}}
		e.checkRelays(&info)
		if got := render(e.report, "/nowhere"); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	}
}

// The steps are in the order in which they can be done, each once, and what follows
// from another isn't one.
func TestSteps(t *testing.T) {
	r := &Report{Findings: []Finding{{Status: Fail, Advice: "a"}, {Status: Warn, Advice: "b"}, {Status: Fail, Advice: seeAbove + "about x"}, {Status: Fail, Advice: "c"}, {Status: Fail, Advice: "a"}}}
	if got := strings.Join(r.steps(), " "); got != "a c" {
		t.Errorf("got %q, want a and c", got)
	}
}

func TestAPrivateBucketThatIsNotListed(t *testing.T) {
	for bucket, warns := range map[string]bool{"": false, "10.0.0.1:8333": true} {
		e := &examination{sys: &System{Root: t.TempDir()}, area: "hostd", report: &Report{}}
		e.checkBucket(&hostapi.HostInfo{RefusedBucket: bucket})
		if got := render(e.report, "/nowhere"); strings.Contains(got, `add "`+bucket+`" to artifact_hosts`) != warns {
			t.Errorf("the bucket %q: got %q", bucket, got)
		}
	}
}
