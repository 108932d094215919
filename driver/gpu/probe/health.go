package probe

import (
	"fmt"

	"github.com/NVIDIA/go-nvml/pkg/nvml"
)

// fault returns why tasks would fail on a GPU, with advice, or "" if no fault is known. It
// skips counters that the card or the library lacks.
func (l *Library) fault(dev nvml.Device) string {
	if l.can("nvmlDeviceGetRemappedRows") {
		// A remapping that is only pending does no harm: the driver keeps its pages from use.
		if _, _, _, failed, ret := dev.GetRemappedRows(); ret == nvml.SUCCESS && failed {
			return "has bad memory that it failed to remap: replace it"
		}
	}
	if l.can("nvmlDeviceGetTotalEccErrors") {
		// The aggregate count would include errors of the card's whole life, long since repaired.
		switch n, ret := dev.GetTotalEccErrors(nvml.MEMORY_ERROR_TYPE_UNCORRECTED, nvml.VOLATILE_ECC); {
		case ret == nvml.ERROR_RESET_REQUIRED, ret == nvml.ERROR_GPU_IS_LOST:
			return fmt.Sprintf("doesn't work (%s): reset it, or reboot", l.words(ret))
		case ret == nvml.SUCCESS && n == 1:
			return "has 1 uncorrectable memory error: reset it, or replace it"
		case ret == nvml.SUCCESS && n > 1:
			return fmt.Sprintf("has %d uncorrectable memory errors: reset it, or replace it", n)
		}
	}
	if l.can("nvmlDeviceGetRetiredPagesPendingStatus") {
		if pending, ret := dev.GetRetiredPagesPendingStatus(); ret == nvml.SUCCESS && pending == nvml.FEATURE_ENABLED {
			return "has bad memory pages that are still in use: reboot"
		}
	}
	if l.can("nvmlDeviceGetComputeMode") {
		if mode, ret := dev.GetComputeMode(); ret == nvml.SUCCESS && mode == nvml.COMPUTEMODE_PROHIBITED {
			return "is set to prohibit computing: run nvidia-smi --compute-mode=DEFAULT"
		}
	}
	return ""
}
