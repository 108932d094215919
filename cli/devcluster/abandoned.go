package devcluster

import (
	"errors"
	"os"

	"github.com/joulecloud/joule/internal/dirlock"
)

// endAbandoned removes the clusters in parent whose supervisor was killed, which frees their ports.
func endAbandoned(parent string) error {
	var errs []error
	for _, dir := range dirlock.Abandoned(parent, "joule-") {
		errs = append(errs, removeCluster(dir))
	}
	return errors.Join(errs...)
}

// removeCluster ends the processes of the cluster in dir, and removes its mounts, cgroups and files.
func removeCluster(dir string) error {
	if err := errors.Join(killBelow(dir), removeTaskGroups(dir), removeMounts(dir), removeNomadGroups(dir)); err != nil {
		return err
	}
	return os.RemoveAll(dir)
}
