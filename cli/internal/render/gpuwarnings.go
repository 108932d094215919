package render

import (
	"slices"

	"github.com/joulecloud/joule/driver/hostapi"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// GPUWarnings returns what a run's hosts have reported of its cards.
func GPUWarnings(run *joulev1.Run) (warnings []string) {
	add := func(code hostapi.EventCode, had func(*joulev1.RunAttempt) bool) {
		if slices.ContainsFunc(run.Attempts, had) {
			warnings = append(warnings, code.Text(""))
		}
	}
	add(hostapi.EventGPUFaulty, (*joulev1.RunAttempt).GetGpuFaulty)
	add(hostapi.EventGPUShared, (*joulev1.RunAttempt).GetGpuShared)
	add(hostapi.EventGPUIdle, (*joulev1.RunAttempt).GetGpuIdle)
	return warnings
}
