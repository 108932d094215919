package probe

/*
#cgo linux LDFLAGS: -Wl,--unresolved-symbols=ignore-in-object-files

#include <stdlib.h>

// As in nvml.h: nvmlProcessInfo_v2_t, and handles are pointers.
struct process {
	unsigned pid;
	unsigned long long used_memory;
	unsigned gpu_instance, compute_instance;
};

int nvmlDeviceGetHandleByUUID(const char *uuid, void **device);
int nvmlDeviceGetComputeRunningProcesses_v2(void *device, unsigned *count, struct process *out);

static int processes(const char *uuid, unsigned *count, struct process *out) {
	void *device;
	int ret = nvmlDeviceGetHandleByUUID(uuid, &device);
	return ret ? ret : nvmlDeviceGetComputeRunningProcesses_v2(device, count, out);
}
*/
import "C"

import (
	"strings"
	"unsafe"

	"github.com/NVIDIA/go-nvml/pkg/nvml"
)

// longProcessInfo reports whether the library's newest function for listing processes may
// write larger entries than its caller allocates, as early releases of driver 535 do. That
// would garble the list and overwrite our memory.
func (l *Library) longProcessInfo() bool {
	if !l.can("nvmlSystemGetDriverVersion") {
		return false
	}
	v, ret := l.nvml.SystemGetDriverVersion()
	return ret == nvml.SUCCESS && strings.HasPrefix(v, "535.")
}

// processesV2 lists a GPU's processes with NVML's v2 function, which go-nvml doesn't offer
// if the library has a newer one.
func processesV2(uuid string) ([]nvml.ProcessInfo, nvml.Return) {
	name := C.CString(uuid)
	defer C.free(unsafe.Pointer(name))
	for room := C.uint(8); ; room *= 2 {
		list := make([]C.struct_process, room)
		count := room
		ret := nvml.Return(C.processes(name, &count, &list[0]))
		if ret == nvml.ERROR_INSUFFICIENT_SIZE {
			continue
		}
		if ret != nvml.SUCCESS {
			return nil, ret
		}
		out := make([]nvml.ProcessInfo, 0, count)
		for _, p := range list[:count] {
			out = append(out, nvml.ProcessInfo{Pid: uint32(p.pid), UsedGpuMemory: uint64(p.used_memory)})
		}
		return out, ret
	}
}
