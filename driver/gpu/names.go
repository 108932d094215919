package gpu

import (
	"regexp"
	"strings"

	"github.com/joulecloud/joule/internal/cuda"
)

// VisibleEnv is where Nomad's NVIDIA device plugin says which devices a task
// was given: UUIDs, separated by commas.
const VisibleEnv = "NVIDIA_VISIBLE_DEVICES"

// EnvPrefix is that of NVIDIA's variables. See SteersDevices.
const EnvPrefix = "NVIDIA_"

var steering = regexp.MustCompile(`^NVIDIA_(\w*_DEVICES|DRIVER_CAPABILITIES|IMEX_CHANNELS|GDS|GDRCOPY|MOFED|NVSWITCH|CTK_\w*)$`)

// SteersDevices reports whether NVIDIA's container tools add devices or libraries by a variable. A task's own
// value isn't passed on: an image or a job could ask for the devices of others.
func SteersDevices(variable string) bool { return steering.MatchString(variable) }

// UUIDBytesMax bounds a UUID.
const UUIDBytesMax = cuda.UUIDBytesMax

// CDIName is the name under which nvidia-ctk describes a device.
func CDIName(uuid string) string { return "nvidia.com/gpu=" + uuid }

// ParseVisible reads the value of VisibleEnv. Anything but UUIDs is refused: an
// index means another device after the next boot.
func ParseVisible(value string) ([]string, error) {
	switch value {
	case "", "void", "none":
		return nil, nil
	}
	uuids := strings.Split(value, ",")
	if err := CheckUUIDs(VisibleEnv, uuids); err != nil {
		return nil, err
	}
	return uuids, nil
}

// CheckUUIDs reports every entry of a field that is no UUID of a GPU or a MIG
// device, or is there twice.
func CheckUUIDs(field string, uuids []string) error { return cuda.CheckUUIDs(field, uuids) }
