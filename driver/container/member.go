package container

import (
	"fmt"
	"os/exec"
	"path/filepath"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/oci"
)

const (
	postgresName    = "joule-postgres"
	postgresTarget  = "/run/joule/postgres"
	diskLimitName   = "disk_limit" // in the task's directory
	diskLimitTarget = "/run/joule/disk_limit"
)

// findPostgres returns the path of PostgreSQL's supervisor, which is installed beside the shim, or "".
func findPostgres(shim string) string {
	if shim == "" {
		return ""
	}
	path, err := exec.LookPath(filepath.Join(filepath.Dir(shim), postgresName))
	if err != nil {
		return ""
	}
	return path
}

// memberMounts returns what a pool member with a report_dir finds in /run/joule, besides its slot.
func (r *Runner) memberMounts(dir string, req *hostapi.StartRequest) ([]oci.Mount, error) {
	memo, err := memoFile(dir)
	if err != nil {
		return nil, err
	}
	limitFile := filepath.Join(dir, diskLimitName)
	limitMiB := diskLimit(r.cfg.Isolation.DiskMax, req) >> 20
	if err := writeWorldReadable(limitFile, fmt.Sprintln(limitMiB)); err != nil {
		return nil, fmt.Errorf("tell the task its disk limit: %w", err)
	}
	mounts := []oci.Mount{memo, {Source: limitFile, Target: diskLimitTarget, ReadOnly: true}}
	supervisor := findPostgres(r.shimPath())
	if supervisor != "" {
		mounts = append(mounts, oci.Mount{Source: supervisor, Target: postgresTarget, ReadOnly: true})
	}
	return mounts, nil
}
