package image

import (
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/diskuse"
)

// allowancePeriod is the time in which a customer's download allowance refills.
const allowancePeriod = 24 * time.Hour

// errOverAllowance means that a customer has spent its download allowance.
var errOverAllowance = errors.New("download allowance exceeded")

// allowances limit what each customer makes this host download. Downloads aren't billed, so without a limit a
// customer could fill the supplier's line for free.
type allowances struct {
	limit int64 // bytes per allowancePeriod

	mu   sync.Mutex
	full map[string]time.Time // by customer: when its allowance will have refilled
}

// check returns an error if a customer may not download n bytes more. With take, it also counts them.
func (a *allowances) check(customer string, n int64, take bool, now time.Time) error {
	if customer == "" || n == 0 { // a plugin from before allowances doesn't name the customer
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	full := a.full[customer]
	if full.Before(now) {
		full = now
		maps.DeleteFunc(a.full, func(_ string, at time.Time) bool { return at.Before(now) })
	}
	share := min(float64(n)/float64(a.limit), 2)
	full = full.Add(time.Duration(share * float64(allowancePeriod)))
	if full.Sub(now) > allowancePeriod {
		return &deniedError{fmt.Errorf("%w: this host downloads at most %d MiB a day for one customer (images.download_limit)", errOverAllowance, a.limit>>20)}
	}
	if take {
		a.full[customer] = full
	}
	return nil
}

// sizeByDisk raises the cache's limit to half of its disk, if the disk has that much room.
func (s *Store) sizeByDisk() {
	space, err := diskuse.Statfs(s.cfg.Dir)
	if err == nil {
		s.cfg.LimitBytes = max(s.cfg.LimitBytes, diskShare(int64(space.Total), int64(space.Free)+s.used))
	}
}

// diskShare is what a cache may take of a disk, in whole GiB. available includes what the cache has already.
func diskShare(total, available int64) int64 {
	return min(total/2, available/4*3) >> 30 << 30
}
