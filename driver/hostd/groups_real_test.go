package hostd

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/joulecloud/joule/driver/container/nettest"
	"github.com/joulecloud/joule/driver/hostapi"
)

// What groups reach outlives hostd: the next one knows them, and closes what has ended
// meanwhile.
func TestRealGroupsAcrossKill9OfHostd(t *testing.T) {
	n := nettest.New(t, "web", "db", "late")
	r := newRealRig(t)
	n.Serve(n.Path["db"], "db", 6379)
	n.Serve(n.Path["late"], "late", 80)
	start := func(i int, group string, ports ...hostapi.Port) *hostapi.StartRequest {
		t.Helper()
		req := r.task(i, "exec sleep 600")
		req.NetworkPath = strings.Replace(n.Path[group], "self", fmt.Sprint(os.Getpid()), 1)
		req.Namespace, req.Ports = "acme", ports
		if st, err := r.client.Start(t.Context(), req); err != nil || st.Exit != nil {
			t.Fatalf("%s: got %+v, %v", group, st, err)
		}
		return req
	}
	start(1, "web")
	db := start(2, "db", hostapi.Port{HostIP: "10.77.0.1", Host: 25001, To: 6379})
	n.ExpectServer("web", "10.77.0.1:25001", "db")

	r.kill()
	n.ExpectServer("web", "10.77.0.1:25001", "db")
	r.launch()
	n.ExpectServer("web", "10.77.0.1:25001", "db")
	start(3, "late", hostapi.Port{HostIP: "10.77.0.1", Host: 25002, To: 80})
	n.ExpectServer("web", "10.77.0.1:25002", "late")
	if _, err := r.client.Stop(t.Context(), db.ID, &hostapi.StopRequest{}); err != nil {
		t.Fatal(err)
	}
	n.ExpectServer("web", "10.77.0.1:25001", "")
	n.ExpectServer("web", "10.77.0.3:6379", "")
	n.ExpectServer("web", "10.77.0.1:25002", "late")
}
