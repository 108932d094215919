package hostapi

import "fmt"

// A host publishes the size of its cache as driver.joule.cache_mib. Hosts from before that attribute would fail
// a constraint on it, so a small cache also sets driver.joule.cache_below.N for each of these sizes above it.
const cacheStepMin, cacheStepMax = 128, 16 << 10 // MiB

// CacheSteps returns the sizes in MiB that a cache is below.
func CacheSteps(cacheMiB int64) (steps []int64) {
	for step := int64(cacheStepMin); step <= cacheStepMax; step *= 2 {
		if cacheMiB < step {
			steps = append(steps, step)
		}
	}
	return steps
}

// CacheConstraint returns the driver's attribute, the operator and the value that keep a job away from hosts
// whose cache can't hold so many bytes. ok is false if every cache can.
func CacheConstraint(bytes int64) (constraint [3]string, ok bool) {
	mib := (bytes + 1<<20 - 1) >> 20
	steps := CacheSteps(mib)
	switch {
	case mib <= cacheStepMin/2:
		return constraint, false
	case len(steps) == 0:
		return [3]string{"cache_mib", ">=", fmt.Sprint(mib)}, true
	}
	return [3]string{fmt.Sprint("cache_below.", steps[0]), "!=", "true"}, true
}
