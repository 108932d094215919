package hostd

import (
	"context"
	"errors"
	"os"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/owner"
	"github.com/joulecloud/joule/driver/release"
	"github.com/joulecloud/joule/driver/session"
	"github.com/joulecloud/joule/settlement/dimension"
)

// addHealthFaults adds the faults that Health finds to the runner's report.
func (d *daemon) addHealthFaults(r *container.Info) {
	r.Problems = slices.Clone(r.Problems)
	faults := d.health.Examine(&d.cfg)
	for _, f := range faults {
		switch {
		case f.Field == "images.cache_dir" && faults[0].Field == "data_dir" && strings.HasPrefix(d.cfg.Images.CacheDir, d.cfg.DataDir+"/"): // the same disk
		case strings.HasPrefix(f.Field, "gpu."): // see GPUInfo
		case strings.HasPrefix(f.Field, "images.") && d.cfg.AllowHostRoot:
			if r.Images == "" {
				r.Images = "tasks with images can't run: " + f.Error()
			}
		default:
			r.Problems = append(r.Problems, f.Error())
		}
	}
}

// problems lists the reasons why this host can't run tasks, record their usage or be paid.
func (d *daemon) problems(r container.Info) []string {
	out := slices.Clone(r.Problems)
	if off := d.clockFault(); off != "" {
		out = append(out, off)
	}
	if why := d.sessions.Refused(); why != "" {
		out = append(out, "settlement doesn't hear this host: "+why)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	// Report a full disk once, with the health check's message, which stays the same.
	reported := errors.Is(d.spoolErr, unix.ENOSPC) && slices.ContainsFunc(out, func(p string) bool { return strings.Contains(p, " is full") })
	if d.spoolErr != nil && !reported {
		out = append(out, d.spoolErr.Error())
	}
	if why := d.standing.Refused; why != "" {
		out = append(out, "settlement gives this host no new lease: "+why)
	}
	return out
}

// clockFault returns a message with advice if the host's clock is so far off that the
// servers refuse it, and "" otherwise.
func (d *daemon) clockFault() string {
	off := session.ClockProblem(d.sessions.ClockOff())
	if off == "" {
		return ""
	}
	return off + ": " + session.ClockAdvice
}

// offer returns this host's offer as settlement last reported it; nil if there is none or
// it isn't known yet.
func (d *daemon) offer() *hostapi.Prices {
	d.mu.Lock()
	defer d.mu.Unlock()
	p := d.standing.Offer
	if p == nil {
		return nil
	}
	prices := p.Vector()
	copy(prices[dimension.Core:], d.standing.ExtraOffer[:])
	return hostapi.NewPrices(prices)
}

// supplier returns this host's supplier as settlement last reported it; "" if it isn't
// known yet.
func (d *daemon) supplier() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.standing.Supplier
}

// info collects the host's capabilities, state and faults.
func (d *daemon) info(ctx context.Context) *hostapi.HostInfo {
	r := d.runner.Info(ctx)
	d.addHealthFaults(&r)
	info := &hostapi.HostInfo{
		OnlineSince:     d.online.began(),
		ProtocolVersion: hostapi.Version,
		Version:         release.Version(),
		Host:            d.cfg.Host,
		Class:           d.cfg.Class,
		Cgroup:          r.Cgroup,
		Runtimes:        r.Runtimes,
		RuntimeFaults:   r.Faults,
		ImagesFault:     r.Images,
		HostRoot:        d.cfg.AllowHostRoot,
		HostNetwork:     d.cfg.AllowHostNetwork,
		Isolation:       r.Isolation,
		CPUHardLimit:    d.cfg.Isolation.CPUHardLimit,
		StrictCap:       true,
		Volumes:         !d.cfg.PlainProcesses,
		ZstdVolumes:     !d.cfg.PlainProcesses,
		InputFallback:   !d.cfg.PlainProcesses,
		StopIdle:        !d.cfg.PlainProcesses,
		Buckets:         !d.cfg.PlainProcesses,
		Postgres:        r.Postgres,
		Metering:        r.Metering,
		DiskMax:         d.cfg.Isolation.DiskMax >> 20,
		CacheMiB:        r.CacheMiB,
		DownloadMbit:    r.DownloadMbit,
		NomadLinkFault:  d.nomadLinkFault(),
		ClockFault:      d.clockFault(),
		Problems:        d.problems(r),
		Supplier:        d.supplier(),
		Offer:           d.offer(),
		SpoolRecords:    d.spool.Count(),
		Tasks:           len(d.list()),
		Pid:             os.Getpid(),
		StandIn:         startedByPlugin(),
		Goroutines:      runtime.NumGoroutine(),
		GPU:             d.gpus.info(),
		TermMs:          d.terms.termLength().Milliseconds(),
		Relays:          d.relays.list(),
		NetworkFault:    r.Network,
		RefusedBucket:   d.refusedBucket(),
		UsersFault:      d.relays.usersFault(),
	}
	d.addGuardState(info)
	info.SleepFault, _ = d.sleepFault.Load().(string)
	info.ReceiptFaults = d.paycheck.Faults()
	if hours := d.cfg.Sell.When; hours != (owner.Hours{}) {
		info.SellsUntil = hours.To.Next(d.around.now())
	}
	info.Pause = d.pauseState()
	if info.Pause.Paused {
		info.Problems = append(info.Problems, info.Pause.Problem())
	}
	if info.GPU != nil && d.cfg.GPU.Required {
		info.Problems = append(info.Problems, info.GPU.Problems...)
	}
	for _, s := range d.sessions.Status() {
		si := hostapi.ServerInfo{URL: s.URL, Connected: s.Connected}
		if s.Err != nil {
			si.Error = s.Err.Error()
		}
		info.Servers = append(info.Servers, si)
	}
	return info
}
