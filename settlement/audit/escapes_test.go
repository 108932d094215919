package audit

import (
	"strings"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

func TestAReplayAcceptsTheEscapesOfAnotherGo(t *testing.T) {
	auditWith := func(escape string) *Report {
		w := newWorld()
		refusal := &w.do(&ledger.CreateSupplier{Name: "é\U0001fae9"}).commit(1)[0]
		refusal.Msg = strings.Replace(refusal.Msg, "\U0001fae9", escape, 1)
		return mustRun(t, write(t, w.blocks))
	}
	if r := auditWith(`\U0001fae9`); len(r.Findings) > 0 {
		t.Errorf("a journal by Go 1.26: got %v", r.Findings)
	}
	wantFound(t, "another character", auditWith(`\U0001fae8`), CheckReplay)
}
