package plugin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
	"github.com/joulecloud/joule/internal/confinement"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/money"
)

const (
	fingerprintEvery = 5 * time.Second
	// fingerprintWait bounds one round; it includes starting hostd. Nomad waits
	// for the first one before it places anything.
	fingerprintWait = 4 * time.Second
)

const attrPrefix = "driver." + Name

// healthy is what Nomad's own drivers say of themselves where nothing is wrong.
const healthy = "Healthy"

func textAttr(v string) *nomadpb.Attribute {
	return &nomadpb.Attribute{Value: &nomadpb.Attribute_StringVal{StringVal: v}}
}

func boolAttr(v bool) *nomadpb.Attribute {
	return &nomadpb.Attribute{Value: &nomadpb.Attribute_BoolVal{BoolVal: v}}
}

func intAttr(v int64) *nomadpb.Attribute {
	return &nomadpb.Attribute{Value: &nomadpb.Attribute_IntVal{IntVal: v}}
}

// Fingerprint sends what the host offers: at once, and then only what has
// changed, because each change is a write to Nomad's Raft and a change of the
// description is a node event. It looks every five seconds, and as soon as hostd
// is known to have come or gone.
func (d *Driver) Fingerprint(ctx context.Context) (<-chan *nomadpb.FingerprintResponse, error) {
	ch := make(chan *nomadpb.FingerprintResponse)
	go func() {
		defer close(ch)
		var last *nomadpb.FingerprintResponse
		for {
			fp, changed := d.fingerprint(ctx, last)
			if ctx.Err() != nil || d.ctx.Err() != nil {
				return
			}
			if !same(fp, last) {
				select {
				case ch <- fp:
					last = fp
				case <-ctx.Done():
					return
				case <-d.ctx.Done():
					return
				}
			}
			next := time.NewTimer(fingerprintEvery)
			select {
			case <-next.C:
			case <-changed:
			case <-ctx.Done():
			case <-d.ctx.Done():
			}
			next.Stop()
		}
	}()
	return ch, nil
}

// fingerprint asks hostd once, and has it started where it is not there. The
// channel is closed when it is worth asking again.
func (d *Driver) fingerprint(ctx context.Context, last *nomadpb.FingerprintResponse) (*nomadpb.FingerprintResponse, <-chan struct{}) {
	l, err := d.hostd()
	if err != nil {
		return &nomadpb.FingerprintResponse{Health: nomadpb.FingerprintResponse_UNDETECTED, HealthDescription: err.Error()}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, fingerprintWait)
	defer cancel()
	changed := l.watch() // before asking, so that nothing is missed in between
	info, err := l.client.Host(ctx)
	if err != nil && !answered(err) && ctx.Err() == nil {
		if err = l.ensure(ctx); err == nil {
			changed = l.watch()
			info, err = l.client.Host(ctx)
		}
	}
	return describe(info, l.unreachable(err), last), changed
}

// unreachable gives every failure to ask hostd the same, stable words.
func (l *link) unreachable(err error) error {
	var u *unreachableError
	if err == nil || errors.As(err, &u) {
		return err
	}
	return &unreachableError{socket: l.set.socket, err: err}
}

// describe turns hostd's answer, or its absence, into a fingerprint. While hostd
// is away the attributes stay as they were: they describe the host.
func describe(info *hostapi.HostInfo, err error, last *nomadpb.FingerprintResponse) *nomadpb.FingerprintResponse {
	fp := &nomadpb.FingerprintResponse{Attributes: map[string]*nomadpb.Attribute{}}
	if err != nil {
		fp.Health, fp.HealthDescription = nomadpb.FingerprintResponse_UNHEALTHY, err.Error()
		if last != nil {
			fp.Attributes = last.Attributes
		}
		return fp
	}
	set := func(name, value string) { fp.Attributes[attrPrefix+name] = textAttr(value) }
	set("", "1")
	set(".host", info.Host)
	set(".class", info.Class)
	set(".arch", runtime.GOARCH) // Nomad's list of nodes, by which hosts are ranked, lacks its own cpu.arch
	set(".version", info.Version)
	set(".cgroup", info.Cgroup)
	for name, version := range info.Runtimes {
		fp.Attributes[attrPrefix+".runtime."+name] = boolAttr(true)
		set(".runtime."+name+".version", version)
	}
	for name, why := range info.RuntimeFaults {
		fp.Attributes[attrPrefix+".runtime."+name] = boolAttr(false)
		set(".runtime."+name+".fault", why)
	}
	if info.ImagesFault != "" {
		set(".images.fault", info.ImagesFault)
	}
	flag := func(name string, v bool) { fp.Attributes[attrPrefix+name] = boolAttr(v) }
	fp.Attributes[attrPrefix+".batch_init"] = intAttr(batchinit.Version)
	fp.Attributes[attrPrefix+".apps"] = intAttr(1) // it knows AppKeys
	flag(".host_root", info.HostRoot)
	flag(".host_network", info.HostNetwork)
	flag(".isolation.user_namespace", info.Isolation.UserNamespace)
	flag(".isolation.seccomp", info.Isolation.Seccomp)
	flag(".isolation.cpu_hard_limit", info.CPUHardLimit)
	set(".isolation", info.Isolation.Tier())
	// A hostd that is older than the plugin doesn't say.
	if info.StrictCap {
		flag(".strict_cap", true)
	}
	if info.NomadGuard {
		fp.Attributes[confinement.GuardAttribute] = boolAttr(true)
	}
	if info.Metering != "" {
		set(".metering", info.Metering)
	}
	if info.Buckets {
		fp.Attributes[attrPrefix+".buckets"] = intAttr(1)
		fp.Attributes[attrPrefix+".saves_out"] = intAttr(1)
	}
	if info.Volumes {
		fp.Attributes[attrPrefix+".volumes"] = intAttr(1)
	}
	if info.ZstdVolumes {
		fp.Attributes[attrPrefix+".compressed_volumes"] = intAttr(1)
	}
	if info.InputFallback {
		fp.Attributes[attrPrefix+".input_fallback"] = intAttr(1)
	}
	if info.StopIdle {
		fp.Attributes[attrPrefix+".stop_idle"] = intAttr(1)
	}
	if info.RefusedBucket != "" {
		flag(".refuses_bucket", true)
	}
	if info.Postgres {
		fp.Attributes[attrPrefix+".postgres"] = intAttr(1)
	}
	if info.Supplier != "" {
		set(".supplier", info.Supplier)
	}
	if !info.OnlineSince.IsZero() { // its change brings a purged node back, see hostd's online
		set(".online_since", info.OnlineSince.UTC().Format(time.RFC3339))
	}
	if info.Pause.Paused {
		flag(".paused", true)
	}
	if !info.Pause.Until.IsZero() {
		set(".paused_until", info.Pause.Until.Format(time.RFC3339))
	}
	if !info.SellsUntil.IsZero() {
		set(".sells_until", info.SellsUntil.UTC().Format(time.RFC3339))
	}
	if info.DownloadMbit > 0 {
		fp.Attributes[attrPrefix+".download_mbit"] = intAttr(info.DownloadMbit)
	}
	cacheAttributes(info.CacheMiB, fp.Attributes)
	if info.DiskMax > 0 {
		fp.Attributes[attrPrefix+".disk_max_mib"] = intAttr(info.DiskMax)
	}
	if p := info.Offer; p != nil {
		for i, nusd := range p.Vector() {
			set(".price."+dimension.Table[i].Name, money.Number(money.USD, nusd))
			if i >= dimension.Core {
				// A constraint `!= true` on this also admits older hosts, which publish neither attribute.
				flag(".charges."+dimension.Table[i].Name, nusd != 0)
			}
		}
	}
	gpuAttributes(info.GPU, func(name string, a *nomadpb.Attribute) { fp.Attributes[attrPrefix+name] = a })
	if last != nil {
		// Nomad only forgets an attribute that it is sent as empty.
		for name := range last.Attributes {
			if fp.Attributes[name] == nil {
				fp.Attributes[name] = textAttr("")
			}
		}
	}
	switch {
	case info.ProtocolVersion != hostapi.Version:
		fp.Health = nomadpb.FingerprintResponse_UNHEALTHY
		fp.HealthDescription = fmt.Sprintf("hostd speaks protocol %d, this plugin %d: upgrade the older one", info.ProtocolVersion, hostapi.Version)
	case len(info.Problems) > 0:
		fp.Health = nomadpb.FingerprintResponse_UNHEALTHY
		fp.HealthDescription = strings.Join(slices.Sorted(slices.Values(info.Problems)), "; ")
	default:
		fp.Health, fp.HealthDescription = nomadpb.FingerprintResponse_HEALTHY, healthy
		for _, name := range slices.Sorted(maps.Keys(info.RuntimeFaults)) {
			fp.HealthDescription += fmt.Sprintf("; runtime %s doesn't work: %s", name, info.RuntimeFaults[name])
		}
		if info.ImagesFault != "" {
			fp.HealthDescription += "; " + info.ImagesFault
		}
	}
	return fp
}

func same(a, b *nomadpb.FingerprintResponse) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Health == b.Health && a.HealthDescription == b.HealthDescription &&
		maps.EqualFunc(a.Attributes, b.Attributes, func(x, y *nomadpb.Attribute) bool { return proto.Equal(x, y) })
}
