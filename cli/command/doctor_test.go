package command

import (
	"strings"
	"testing"
)

func TestDoctorCallsNoUnknownHostReady(t *testing.T) {
	var out strings.Builder
	err := printDoctor(&out, doctorShown{DoctorReport: &DoctorReport{Unknown: "no token"}})
	if got := out.String(); err != nil || strings.Contains(got, "ready") || !strings.Contains(got, "no token") {
		t.Errorf("got %q, %v", got, err)
	}
}
