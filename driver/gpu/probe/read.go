package probe

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/NVIDIA/go-nvml/pkg/nvml"

	"github.com/joulecloud/joule/driver/gpu"
)

// readAll takes in the driver's events, and reads the devices.
func (l *Library) readAll(queries []gpu.Query) ([]gpu.Reading, error) {
	if !l.listed {
		if _, err := l.inventory(); !l.up { // it has unloaded the library; each reading reports any other failure
			return nil, err
		}
	}
	l.readXids()
	readings := make([]gpu.Reading, 0, len(queries))
	for _, q := range queries {
		readings = append(readings, l.read(q))
	}
	return readings, nil
}

// handle finds a GPU or a MIG device.
func (l *Library) handle(uuid string) (nvml.Device, nvml.Return) {
	if !l.can("nvmlDeviceGetHandleByUUID") {
		return nil, nvml.ERROR_FUNCTION_NOT_FOUND
	}
	dev, ret := l.nvml.DeviceGetHandleByUUID(uuid)
	if ret == nvml.SUCCESS {
		_, ret = dev.GetUUID() // a handle can outlast its device
	}
	// The library also fails if it comes upon another lost GPU on its way.
	if !mayBeLost(ret) {
		return dev, ret
	}
	dev, searched := l.search(uuid)
	if searched == nvml.ERROR_GPU_IS_LOST && ret == nvml.ERROR_NOT_FOUND { // it may never have been there
		return nil, ret
	}
	return dev, searched
}

// search looks for a device among the GPUs that answer. If the driver works and the device isn't among them, it is lost.
func (l *Library) search(uuid string) (nvml.Device, nvml.Return) {
	n, ret := l.nvml.DeviceGetCount()
	if ret != nvml.SUCCESS {
		return nil, ret
	}
	result := nvml.ERROR_GPU_IS_LOST
	for i := range n {
		dev, ret := l.nvml.DeviceGetHandleByIndex(i)
		if ret == nvml.SUCCESS {
			_, ret = dev.GetUUID()
		}
		if ret != nvml.SUCCESS {
			if !mayBeLost(ret) { // such as a timeout: this may be the device, and it may work
				result = ret
			}
			continue
		}
		for _, d := range append([]nvml.Device{dev}, l.slices(dev)...) {
			if got, ret := d.GetUUID(); ret == nvml.SUCCESS && got == uuid {
				return d, nvml.SUCCESS
			}
		}
	}
	return nil, result
}

// mayBeLost says whether a lost GPU gives a result. It often gives an unknown error.
func mayBeLost(ret nvml.Return) bool {
	return unusable(ret) || ret == nvml.ERROR_UNKNOWN || ret == nvml.ERROR_NOT_FOUND
}

// unusable says whether a result means that nothing runs on the device any more: it is
// off the bus, or stands still until it is reset.
func unusable(ret nvml.Return) bool {
	return ret == nvml.ERROR_GPU_IS_LOST || ret == nvml.ERROR_RESET_REQUIRED
}

// read reads what can be read of one device.
func (l *Library) read(q gpu.Query) gpu.Reading {
	r := gpu.Reading{UUID: q.UUID}
	if log := l.xids[q.UUID]; log != nil && log.fault != "" { // a call to such a card may fail or hang
		r.Broken = log.fault
		return r
	}
	dev, ret := l.handle(q.UUID)
	switch {
	case unusable(ret), ret == nvml.ERROR_NOT_FOUND:
		r.Lost = true
		return r
	case ret != nvml.SUCCESS:
		r.Error = fmt.Sprintf("find %s: %s", q.UUID, l.words(ret))
		return r
	}
	gone := func(ret nvml.Return) bool {
		if unusable(ret) {
			r = gpu.Reading{UUID: q.UUID, Lost: true}
		}
		return r.Lost
	}
	if r.EnergyMJ, ret = l.energy(dev); gone(ret) {
		return r
	}
	if r.Samples, _, ret = l.samples(dev, q.SinceUs); gone(ret) {
		return r
	}
	if r.Samples != nil && len(r.Samples) == 0 {
		r.BusyPercent = l.busyPercent(dev)
	}
	if r.MemoryUsedMiB, ret = l.memoryUsed(dev); gone(ret) {
		return r
	}
	r.Broken = l.fatalFault(dev)
	r.Processes, ret = l.processes(dev, q.UUID)
	gone(ret)
	return r
}

// memoryUsed is what is allocated, as nvidia-smi says it. Before the call's second
// version that includes what the driver keeps for itself.
func (l *Library) memoryUsed(dev nvml.Device) (*uint64, nvml.Return) {
	if l.can("nvmlDeviceGetMemoryInfo_v2") {
		if mem, ret := dev.GetMemoryInfo_v2(); ret == nvml.SUCCESS {
			return ptr(mem.Used >> 20), ret
		}
	}
	if !l.can("nvmlDeviceGetMemoryInfo") {
		return nil, nvml.ERROR_FUNCTION_NOT_FOUND
	}
	mem, ret := dev.GetMemoryInfo()
	if ret != nvml.SUCCESS {
		return nil, ret
	}
	return ptr(mem.Used >> 20), ret
}

func (l *Library) busyPercent(dev nvml.Device) *uint8 {
	if !l.can("nvmlDeviceGetUtilizationRates") {
		return nil
	}
	rates, ret := dev.GetUtilizationRates()
	if ret != nvml.SUCCESS {
		return nil
	}
	return ptr(uint8(min(rates.Gpu, 100)))
}

func (l *Library) energy(dev nvml.Device) (*uint64, nvml.Return) {
	if !l.can("nvmlDeviceGetTotalEnergyConsumption") {
		return nil, nvml.ERROR_FUNCTION_NOT_FOUND
	}
	mj, ret := dev.GetTotalEnergyConsumption()
	if ret != nvml.SUCCESS {
		return nil, ret
	}
	return &mj, ret
}

// samples are the utilisation samples after a moment: nil and false where they
// can't be read, which is not the same as none.
func (l *Library) samples(dev nvml.Device, sinceUs uint64) ([]gpu.Sample, bool, nvml.Return) {
	if !l.can("nvmlDeviceGetSamples") {
		return nil, false, nvml.ERROR_FUNCTION_NOT_FOUND
	}
	kind, raw, ret := dev.GetSamples(nvml.GPU_UTILIZATION_SAMPLES, sinceUs)
	switch ret {
	case nvml.SUCCESS:
	case nvml.ERROR_NOT_FOUND, nvml.ERROR_NO_DATA:
		return []gpu.Sample{}, true, ret // none is new
	default:
		return nil, false, ret
	}
	out := make([]gpu.Sample, 0, len(raw))
	for _, s := range raw {
		// The library fills less than it announced where samples went meanwhile.
		if percent, ok := value(kind, s.SampleValue); ok && s.TimeStamp > sinceUs {
			out = append(out, gpu.Sample{AtUs: s.TimeStamp, Percent: percent})
		}
	}
	return out, true, ret
}

// value is a sample's percentage.
func value(kind nvml.ValueType, raw [8]byte) (percent uint8, ok bool) {
	bits := binary.NativeEndian.Uint64(raw[:])
	var v uint64
	switch kind {
	case nvml.VALUE_TYPE_UNSIGNED_INT:
		v = uint64(binary.NativeEndian.Uint32(raw[:]))
	case nvml.VALUE_TYPE_UNSIGNED_LONG, nvml.VALUE_TYPE_UNSIGNED_LONG_LONG:
		v = bits
	case nvml.VALUE_TYPE_DOUBLE:
		f := math.Float64frombits(bits)
		if !(f >= 0) { // NaN as well
			return 0, false
		}
		v = uint64(min(f, 100) + 0.5)
	default:
		return 0, false
	}
	return uint8(min(v, 100)), true
}

func (l *Library) processes(dev nvml.Device, uuid string) ([]gpu.Process, nvml.Return) {
	if !l.can("nvmlDeviceGetComputeRunningProcesses_v3", "nvmlDeviceGetComputeRunningProcesses_v2", "nvmlDeviceGetComputeRunningProcesses") {
		return nil, nvml.ERROR_FUNCTION_NOT_FOUND
	}
	ask := dev.GetComputeRunningProcesses
	if l.longProcessInfo() && l.can("nvmlDeviceGetComputeRunningProcesses_v2") {
		ask = func() ([]nvml.ProcessInfo, nvml.Return) {
			infos, ret := processesV2(uuid)
			if unusable(ret) { // it looks the device up, see handle
				ret = nvml.ERROR_UNKNOWN
			}
			return infos, ret
		}
	}
	infos, ret := ask()
	if ret != nvml.SUCCESS {
		return nil, ret
	}
	out := make([]gpu.Process, 0, len(infos))
	for _, p := range infos {
		pr := gpu.Process{Pid: p.Pid}
		if p.UsedGpuMemory != math.MaxUint64 { // NVML_VALUE_NOT_AVAILABLE
			pr.MemoryMiB = ptr(p.UsedGpuMemory >> 20)
		}
		out = append(out, pr)
	}
	return out, ret
}

// accounting is what the driver's accounting says of the processes that began
// to use the device after a moment.
func (l *Library) accounting(req *gpu.AccountingRequest) (*gpu.Accounting, error) {
	a := &gpu.Accounting{}
	dev, ret := l.handle(req.UUID)
	if ret != nvml.SUCCESS {
		return nil, fmt.Errorf("find %s: %s", req.UUID, l.words(ret))
	}
	if !l.can("nvmlDeviceGetAccountingMode") {
		return a, nil
	}
	mode, ret := dev.GetAccountingMode()
	if ret != nvml.SUCCESS {
		return a, nil
	}
	a.Enabled = ptr(mode == nvml.FEATURE_ENABLED)
	if !*a.Enabled || !l.can("nvmlDeviceGetAccountingPids") || !l.can("nvmlDeviceGetAccountingStats") {
		return a, nil
	}
	pids, ret := dev.GetAccountingPids()
	if ret != nvml.SUCCESS {
		return a, nil
	}
	a.Processes = []gpu.Accounted{}
	for _, pid := range pids {
		st, ret := dev.GetAccountingStats(uint32(pid))
		if ret != nvml.SUCCESS || st.StartTime < req.SinceUs {
			continue
		}
		p := gpu.Accounted{Pid: uint32(pid), StartUs: st.StartTime}
		if st.IsRunning == 0 {
			p.TimeMs = ptr(st.Time)
		}
		a.Processes = append(a.Processes, p)
	}
	return a, nil
}
