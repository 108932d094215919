package batch

import (
	"slices"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/driver/hostapi"
)

// printDownload shows the latest progress of a task's downloads.
func (f *follower) printDownload(a *api.AllocationListStub) {
	for _, e := range slices.Backward(taskState(a).Events) {
		if hostapi.EventCode(e.Details[hostapi.EventCodeKey]) == hostapi.EventModel {
			f.printStatus("%s: %s", a.NodeName, e.DisplayMessage)
			return
		}
	}
}
