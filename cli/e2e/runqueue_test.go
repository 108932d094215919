package e2e

import "testing"

// The first run finds no host, as during a move, so the volume has no writer yet.
func TestR4_ARunWaitsForItsVolume(t *testing.T) {
	c := newCustomer(t, customerCluster.take(t))
	image := shellImage(t, c.f)
	c.types(0, "", "run", "--detach", "--name", "ahead", "--gpus", "1", "--volume", "turns:/v", image, "sh")
	c.types(0, "", "run", "--detach", "--name", "behind", "--memory", "64", "--log-buffer", "10", "--volume", "turns:/v", image, "sh", "-c", "exit 7")
	c.soonSees("without such a GPU|without so much", "runs", "ahead")
	c.soonSees("waiting: it is in the queue of the runs that write volume turns.*joule stop ahead", "runs", "behind")
	c.types(0, "", "stop", "ahead")
	c.types(7, "exit code 7", "wait", "behind")
}
