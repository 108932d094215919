package plugin

import (
	"bytes"
	"os/exec"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/oci"
)

func TestSlowReaderGetsTheEndOfTheOutput(t *testing.T) {
	x := &execCommand{cmd: &oci.Exec{Cmd: exec.Command("runc")}, user: oci.HostUser{UID: -1, GID: -1}}
	var got bytes.Buffer
	slow := writerFunc(func(p []byte) (int, error) {
		if got.Len() == 0 { // meanwhile the command writes its last bytes and ends, and the time for draining passes
			_, _ = x.outputs[0].write.WriteString(" last")
			_ = x.outputs[0].read.SetReadDeadline(time.Unix(1, 0))
		}
		return got.Write(p)
	})
	if err := x.write(slow, &bytes.Buffer{}); err != nil {
		t.Fatal(err)
	}
	defer x.closeFiles()
	_, _ = x.outputs[0].write.WriteString("first")
	<-x.outputs[0].copied
	if got.String() != "first last" {
		t.Errorf("got %q", &got)
	}
}
