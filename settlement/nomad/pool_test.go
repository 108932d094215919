package nomad

import (
	"errors"
	"fmt"
	"testing"
)

// A job can get its count past the front, from `nomad job scale` or an older release.
func TestS8_AFixedPoolGetsLeasesForFewStandbysWithGPUs(t *testing.T) {
	for index := range 20 {
		alloc, node := placed(map[string]any{"pool": map[string]any{"active": 1}})
		alloc.Name = fmt.Sprintf("job.group[%d]", index)
		alloc.Job.TaskGroups[1].Count = new(20)
		_, err := describe(alloc, node, "main")
		if wantsLease := index < 3; wantsLease && err != nil || !wantsLease && !errors.Is(err, ErrBadTerms) {
			t.Errorf("%s: got %v", alloc.Name, err)
		}
	}
}
