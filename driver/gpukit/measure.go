package gpukit

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/internal/gpuwatch"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/meter"
)

const (
	pollEvery   = time.Second            // as hostd does
	lookback    = 3 * time.Second        // likewise
	smiEvery    = 200 * time.Millisecond // between two calls of nvidia-smi
	lastSamples = 1500 * time.Millisecond
)

// measurement holds a GPU's readings while a load ran on it.
type measurement struct {
	device gpu.Device
	load   *load // nil: nothing ran

	before, during  gpu.Reading
	fromUs, untilUs uint64 // the window in which samples count
	meter           *meter.Meter
	metered         time.Duration // between the first and the last reading of its energy

	smi     []smiSample // from the first to the last reading
	smiErr  error
	smiApps [][]string // pid and memory of the processes, during the load
	appsErr error
}

// measure meters a device as hostd does for a task, while a load runs on it.
func (k *kit) measure(ctx context.Context, d *gpu.Device) (*measurement, error) {
	m := &measurement{device: *d, meter: meter.New(meter.Held{GPUs: 1})}
	var err error
	if m.before, err = k.read(ctx, d.UUID, 0); err != nil {
		return nil, err
	}
	m.load, err = startLoad(ctx, k.cfg, d.UUID)
	var loadEnded <-chan struct{}
	atMost := k.cfg.Window / 2
	if err != nil {
		k.report.Load = "none: " + err.Error()
	} else {
		defer m.load.stop()
		k.report.Load = fmt.Sprintf("%s, %v on and %v off for %v, holding %d MiB", m.load.kind, loadOn, loadOff, k.cfg.Window, m.load.bytes>>20)
		loadEnded, atMost = m.load.ended, 2*k.cfg.Window
	}

	began := time.Now()
	m.fromUs = uint64(began.UnixMicro())
	m.meter.HoldGPUs([]string{d.UUID}, m.fromUs)
	series := &gpuwatch.Series{AfterUs: uint64(began.Add(-lookback).UnixMicro())}
	reading := func(untilUs uint64) (meter.Reading, error) {
		r, err := k.read(ctx, d.UUID, series.Query(d.UUID).SinceUs)
		if err != nil {
			return meter.Reading{}, err
		}
		r.Samples = series.Take(r.Samples, time.Now())
		return meter.Reading{MonoNs: int64(time.Since(began)), GPU: &meter.GPUReading{Devices: []meter.DeviceReading{meterReading(r)}, UntilUs: untilUs}}, nil
	}
	first, err := reading(0)
	if err != nil {
		return nil, err
	}
	if err := m.meter.Start(first, meter.Active, 1); err != nil {
		return nil, err
	}
	stopSMI := k.watchSMI(ctx, m)
	defer stopSMI()

	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	end := time.NewTimer(atMost)
	defer end.Stop()
	for running := true; running; {
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-loadEnded:
			running = false
		case <-end.C:
			running = false
		case <-tick.C:
			r, err := reading(0)
			if err != nil {
				return nil, err
			}
			if err := m.meter.Checkpoint(r); err != nil {
				return nil, err
			}
			if m.during.UUID == "" {
				if m.during, err = k.read(ctx, d.UUID, 0); err != nil {
					return nil, err
				}
				if d.Parent != "" {
					m.appsErr = errors.New("nvidia-smi lists the processes of the whole GPU")
				} else {
					m.smiApps, m.appsErr = k.smi.query(ctx, "compute-apps", d.UUID, "pid", "used_memory")
				}
			}
		}
	}
	m.untilUs = uint64(time.Now().UnixMicro())
	// The driver's newest samples are a little behind.
	machine.Sleep(ctx, lastSamples)
	last, err := reading(m.untilUs)
	if err != nil {
		return nil, err
	}
	m.metered = time.Duration(last.MonoNs - first.MonoNs)
	stopSMI()
	return m, m.meter.Stop(last)
}

// meterReading converts a probe's reading for the meter.
func meterReading(r gpu.Reading) meter.DeviceReading {
	d := meter.DeviceReading{UUID: r.UUID, Lost: r.Lost, EnergyMJ: r.EnergyMJ}
	if r.Samples != nil {
		d.Samples = []meter.Sample{}
	}
	for _, s := range r.Samples {
		d.Samples = append(d.Samples, meter.Sample{AtUs: s.AtUs, Percent: s.Percent})
	}
	return d
}

// read reads one device, and fails if it is lost or unreadable.
func (k *kit) read(ctx context.Context, uuid string, since uint64) (gpu.Reading, error) {
	rs, err := k.client.Read(ctx, []gpu.Query{{UUID: uuid, SinceUs: since}})
	switch {
	case err != nil:
		return gpu.Reading{}, err
	case rs[0].Lost:
		return gpu.Reading{}, fmt.Errorf("%s was lost while it was metered", uuid)
	case rs[0].Broken != "":
		return gpu.Reading{}, fmt.Errorf("%s would count as dead, since it %s", uuid, rs[0].Broken)
	case rs[0].Error != "":
		return gpu.Reading{}, fmt.Errorf("%s can't be read: %s", uuid, rs[0].Error)
	}
	return rs[0], nil
}

// watchSMI samples the device with nvidia-smi until stop is called. The samples in m may be
// read after that.
func (k *kit) watchSMI(ctx context.Context, m *measurement) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	if m.device.Parent == "" { // nvidia-smi has no samples of MIG devices
		wg.Go(func() {
			for {
				s, err := k.smi.sample(ctx, m.device.UUID)
				if ctx.Err() != nil {
					return
				}
				if err != nil {
					m.smiErr = err
					return
				}
				m.smi = append(m.smi, s)
				if !machine.Sleep(ctx, smiEvery) {
					return
				}
			}
		})
	}
	return func() {
		cancel()
		wg.Wait()
	}
}
