package probe

import (
	"fmt"

	"github.com/NVIDIA/go-nvml/pkg/nvml"
)

// fault returns why tasks would fail on a GPU, with advice, or "" if no fault is known. It
// skips counters that the card or the library lacks.
// No advice is to reset a card: nvidia-smi refuses that while the probe has the driver open.
func (l *Library) fault(dev nvml.Device) string {
	if fault := l.fabricFault(dev); fault != "" {
		return fault
	}
	if action := l.recoveryAction(dev); action != nvml.GPU_RECOVERY_ACTION_NONE {
		return recoveryFault(action)
	}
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
			return fmt.Sprintf("doesn't work (%s): reboot", l.words(ret))
		case ret == nvml.SUCCESS && n == 1:
			return "has 1 uncorrectable memory error: reboot, and replace it if that recurs"
		case ret == nvml.SUCCESS && n > 1:
			return fmt.Sprintf("has %d uncorrectable memory errors: reboot, and replace it if that recurs", n)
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

// fatalFault returns why a task can't go on on a device that still answers, or "".
func (l *Library) fatalFault(dev nvml.Device) string {
	// With the other actions, NVIDIA lets work that is running continue.
	if action := l.recoveryAction(dev); action == nvml.GPU_RECOVERY_ACTION_GPU_RESET || action == nvml.GPU_RECOVERY_ACTION_NODE_REBOOT {
		return recoveryFault(action)
	}
	return ""
}

// recoveryAction returns the driver's own verdict on a card. Older drivers have none.
func (l *Library) recoveryAction(dev nvml.Device) nvml.DeviceGpuRecoveryAction {
	if !l.can("nvmlDeviceGetFieldValues") {
		return nvml.GPU_RECOVERY_ACTION_NONE
	}
	fields := []nvml.FieldValue{{FieldId: nvml.FI_DEV_GET_GPU_RECOVERY_ACTION}}
	if dev.GetFieldValues(fields) != nvml.SUCCESS || nvml.Return(fields[0].NvmlReturn) != nvml.SUCCESS {
		return nvml.GPU_RECOVERY_ACTION_NONE
	}
	action, _ := value(nvml.ValueType(fields[0].ValueType), fields[0].Value) // an unknown type gives no action
	return nvml.DeviceGpuRecoveryAction(action)
}

func recoveryFault(action nvml.DeviceGpuRecoveryAction) string {
	return fmt.Sprintf("has a fault for which NVIDIA's driver asks for recovery action %d: reboot", action)
}

// fabricFault reports a card on a board with NVSwitches that hasn't joined their fabric. CUDA then fails with error 802.
func (l *Library) fabricFault(dev nvml.Device) string {
	if !l.can("nvmlDeviceGetGpuFabricInfo") {
		return ""
	}
	fabric, ret := dev.GetGpuFabricInfo()
	switch {
	case ret != nvml.SUCCESS, fabric.State == nvml.GPU_FABRIC_STATE_NOT_SUPPORTED:
		return ""
	case fabric.State != nvml.GPU_FABRIC_STATE_COMPLETED:
		return "waits for NVIDIA's Fabric Manager, which must have the driver's version: run systemctl enable --now nvidia-fabricmanager"
	case nvml.Return(fabric.Status) != nvml.SUCCESS:
		return fmt.Sprintf("has failed to join the NVLink fabric (%s): reboot", l.words(nvml.Return(fabric.Status)))
	}
	return ""
}
