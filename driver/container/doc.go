// Package container runs tasks. It checks a job's request against the host's limits, builds
// a root from the image, isolates the task from the host and from other customers'
// networks, and starts it through joule-shim and an OCI runtime. It knows nothing of
// leases, money or settlement.
package container
