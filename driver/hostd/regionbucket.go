package hostd

import (
	"slices"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/internal/lanaddr"
)

// resolveBucketEvery is how soon hostd notices that the bucket's name has got another address.
const resolveBucketEvery = time.Minute

// watchRegionBucket keeps refusedBucket current, until hostd ends.
func (d *daemon) watchRegionBucket() {
	for {
		d.mu.Lock()
		bucket := d.standing.Bucket
		d.mu.Unlock()
		isRefused := bucket != "" && !slices.Contains(d.cfg.ArtifactHosts, bucket) && lanaddr.IsPrivateHost(d.ctx, bucket)
		if !isRefused {
			bucket = ""
		}
		d.refused.Store(bucket)

		select {
		case <-d.bucketChanged:
		case <-time.After(resolveBucketEvery):
		case <-d.ctx.Done():
			return
		}
	}
}

// refusedBucket returns the address of the bucket for volumes if it is private and the supplier hasn't allowed it; otherwise "".
func (d *daemon) refusedBucket() string {
	bucket, _ := d.refused.Load().(string)
	return bucket
}

// checkBucket refuses, before it costs anything, a task that needs a bucket which the supplier hasn't allowed. A constraint
// keeps most such tasks away, but job files and clients of release 0.6 lack it.
func (d *daemon) checkBucket(req *hostapi.StartRequest) error {
	bucket := d.refusedBucket()
	config := transferConfig(req)
	if bucket == "" || !config.Mounts().NeedBucket(config.ClientHasInput) {
		return nil
	}
	return apiError(hostapi.ErrRefused, "the task needs the region's bucket, but the supplier of host %q hasn't allowed its private address %s", d.cfg.Host, bucket)
}
