package hostd

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/joulecloud/joule/driver/container/nettest"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/driver/session/sessiontest"
	"github.com/joulecloud/joule/driver/traffic"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
)

// serveEcho answers the first size bytes of each connection to port 7000 with as many.
func serveEcho(t *testing.T, namespace string, size int64) {
	t.Helper()
	var l net.Listener
	if err := oci.InNetwork(namespace, func() (err error) {
		l, err = net.Listen("tcp", ":7000")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			_, _ = io.CopyN(io.Discard, c, size)
			_, _ = c.Write(make([]byte, size))
			_ = c.Close()
		}
	}()
}

// A group's bytes to and from public addresses are recorded once, also those that it moves
// while hostd is dead. Private addresses are free, and the host's network is unknown.
func TestRealTrafficIsRecorded(t *testing.T) {
	const size, users, i = 2 << 20, 1 << 20, dimension.Traffic - dimension.Core
	n := nettest.New(t, "web")
	n.Run(n.Host, "ip addr add 2001:db8::1/128 dev bridge nodad")
	serveEcho(t, n.Host, size)
	r := newRealRig(t, "isolation {\n allow_networks = [\"10.77.0.1\"]\n}\n")
	r.srv.Set(func(h *sessiontest.Hooks) { h.Prices = joulev1.NewPrices(dimension.Prices{dimension.Traffic: 1}) })
	sender, sidecar, onHost := r.task(1, fmt.Sprintf(`set -e
exchange() { exec 3<>/dev/tcp/$1/7000; head -c %d /dev/zero >&3; cat <&3 >/dev/null; }
exchange 10.77.0.1; exchange 198.51.100.1
until [ -e /local/go ]; do sleep 0.02; done
exchange 2001:db8::1; touch /local/done; exec sleep 600`, size)), r.task(2, "exec sleep 600"), r.task(3, "exec sleep 600")
	sender.Command = "/bin/bash"
	sender.NetworkPath = strings.Replace(n.Path["web"], "self", fmt.Sprint(os.Getpid()), 1)
	sidecar.NetworkPath = sender.NetworkPath
	all := []*hostapi.StartRequest{sender, sidecar, onHost}
	for _, req := range all {
		if st, err := r.client.Start(t.Context(), req); err != nil || st.Exit != nil {
			t.Fatalf("got %+v, %v", st, err)
		}
	}
	recorded := func() uint64 {
		return r.records(sender, 1).Last().Extra.Active[i] + r.records(sidecar, 1).Last().Extra.Active[i]
	}
	r.await("the first exchange", func() bool { return recorded() >= 2*size })

	r.kill()
	relay, err := traffic.Open(r.rig.dir(sender))
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(relay.ToUsers(users), os.WriteFile(sender.LocalDir+"/go", nil, 0o644)); err != nil {
		t.Fatal(err)
	}
	r.await("the second exchange", func() bool { _, err := os.Stat(sender.LocalDir + "/done"); return err == nil })
	r.launch()

	for _, req := range all {
		if _, err := r.client.Stop(t.Context(), req.ID, &hostapi.StopRequest{}); err != nil {
			t.Fatal(err)
		}
		var before uint64
		for _, record := range r.bill(req).Accepted {
			if x := record.Extra; x.Active[i] < before || x.Known.Has(i) == (req == onHost) {
				t.Errorf("%s: got %+v after %d bytes", req.ID, x, before)
			}
			before = record.Extra.Active[i]
		}
	}
	const payload = 4*size + users
	t.Logf("recorded %d bytes for a payload of %d", recorded(), payload)
	if got := recorded(); got < payload || got > payload*110/100 {
		t.Errorf("got %d bytes, want %d and some headers", got, payload)
	}
}
