package vitals

import (
	"os"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/tlsca"
)

func TestDiskFillsAtTheLastDaysPace(t *testing.T) {
	var w DiskWatch
	for _, c := range []struct {
		hour int64
		free uint64
		want float64
	}{{0, 1000, 0}, {1, 900, 0}, {12, 800, 2}, {36, 700, 7}, {37, 5000, 0}} {
		if got := w.daysLeft(time.Unix(c.hour*3600, 0), c.free); got != c.want {
			t.Errorf("%+v: got %v days", c, got)
		}
	}
	if d := (&DiskWatch{Dir: t.TempDir()}).Read(); d == nil || d.Free > d.Size {
		t.Errorf("got %+v", d)
	}
	if d := (&DiskWatch{Dir: "/nowhere"}).Read(); d != nil {
		t.Errorf("a missing directory: got %+v, want it unknown", d)
	}
}

func TestBrokenCertificateKeepsItsEnd(t *testing.T) {
	ca, err := tlsca.CreateCA(t.TempDir(), "test", 48*time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	w := CertificateWatch{Files: map[string]string{"raft_ca_file": ca.CertFile, "cert_file": ""}}
	for range 2 {
		if got := w.Read(); len(got) != 1 || time.Until(got[0].NotAfter).Round(24*time.Hour) != 48*time.Hour {
			t.Errorf("got %v", got)
		}
		if err := os.WriteFile(ca.CertFile, []byte("half written"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}
