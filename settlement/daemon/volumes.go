package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/joulecloud/joule/internal/volume"
	"github.com/joulecloud/joule/settlement/internal/volumes"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/server"
)

// VolumesConfig is the volumes block of server.hcl: the region's bucket, and how much of it a customer gets.
type VolumesConfig struct {
	QuotaGiB *int           `hcl:"quota_gib,optional"` // 100
	Quotas   map[string]int `hcl:"quotas,optional"`    // in GiB, by customer
	TotalGiB *int           `hcl:"total_gib,optional"` // of all customers; no limit
	Keep     string         `hcl:"keep,optional"`      // 168h
	S3       S3Config       `hcl:"s3,block"`

	DownloadGiB *int           `hcl:"download_gib,optional"` // in a month; no limit
	Downloads   map[string]int `hcl:"downloads,optional"`    // in GiB, by customer
}

// read returns the store without its links to the server, or every fault of the block. It is nil if there is no block.
func (c *VolumesConfig) read() (*volumes.Store, error) {
	if c == nil {
		return nil, nil
	}
	var errs []error
	fault := func(format string, args ...any) { errs = append(errs, fmt.Errorf("volumes."+format, args...)) }
	checkQuota := func(field string, gib int) {
		const most = 1 << 20
		if gib < 0 || gib > most {
			fault("%s: want 0 to %d GiB, got %d", field, most, gib)
		}
	}
	usual := *cmp.Or(c.QuotaGiB, new(100))
	checkQuota("quota_gib", usual)
	for customer, gib := range c.Quotas {
		checkQuota("quotas."+customer, gib)
	}
	var total *uint64
	if c.TotalGiB != nil {
		checkQuota("total_gib", *c.TotalGiB)
		total = new(uint64(*c.TotalGiB) << 30)
	}
	if c.DownloadGiB != nil {
		checkQuota("download_gib", *c.DownloadGiB)
	}
	for customer, gib := range c.Downloads {
		checkQuota("downloads."+customer, gib)
	}
	keep, err := time.ParseDuration(cmp.Or(c.Keep, "168h"))
	if err != nil || keep < time.Hour {
		fault("keep: want a duration of at least 1h, such as 168h, got %q", c.Keep)
	}
	s3 := c.S3.store("volumes", fault)
	quota := func(customer string) uint64 {
		if gib, isListed := c.Quotas[customer]; isListed {
			return uint64(gib) << 30
		}
		return uint64(usual) << 30
	}
	return &volumes.Store{Endpoint: s3.Endpoint, Client: s3.Client, Prefix: s3.Prefix, Quota: quota, Total: total, DownloadLimit: c.downloadLimit, Keep: keep}, errors.Join(errs...)
}

func (c *VolumesConfig) downloadLimit(customer string) (bytes uint64, isLimited bool) {
	if gib, isListed := c.Downloads[customer]; isListed {
		return uint64(gib) << 30, true
	}
	if c.DownloadGiB == nil {
		return 0, false
	}
	return uint64(*c.DownloadGiB) << 30, true
}

func (p *parts) openVolumes(cfg *Config, sc *server.Config) (err error) {
	p.volumes, err = cfg.Volumes.read()
	if p.volumes == nil || err != nil {
		return err
	}
	p.volumes.Solvent, p.volumes.Log = p.tenants.Solvent, p.log
	p.volumes.UsesJournal = func() (isUpgraded bool) {
		// A server that can't tell still finds the journal of a catalog that is sealed.
		_ = p.node.ReadHere(func(l *ledger.Ledger) { isUpgraded = l.Revision() >= ledger.RevisionClaims })
		return isUpgraded
	}
	p.volumes.LiveMounts = func(ctx context.Context) (map[string][]string, error) {
		return volume.InUse(ctx, p.nomad.MetaOfLiveJobs)
	}
	p.volumes.Unrecorded = p.runs.Unrecorded
	p.volumes.CanCompress = p.nomad.state.HostsReadCompressedVolumes
	sc.Volumes = p.volumes
	return nil
}
