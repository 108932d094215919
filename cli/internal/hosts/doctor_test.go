package hosts

import (
	"strings"
	"testing"

	"github.com/joulecloud/joule/cli/internal/frame"
)

func TestDoctorCallsNoUnknownHostReady(t *testing.T) {
	var out strings.Builder
	err := printDoctor(&out, doctorShown{DoctorReport: &frame.DoctorReport{Unknown: "no token"}})
	if got := out.String(); err != nil || strings.Contains(got, "ready") || !strings.Contains(got, "no token") {
		t.Errorf("got %q, %v", got, err)
	}
}
