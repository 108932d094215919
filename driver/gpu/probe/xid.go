package probe

import (
	"fmt"

	"github.com/NVIDIA/go-nvml/pkg/nvml"
)

// brokenBy has the Xid errors after which NVIDIA's catalogue calls for a reset. Many others can be a program's
// fault, so a customer could cause them at will. They only make hostd try CUDA on the card again.
// Xid 109 is one of those, although the catalogue lists it: heavy load causes it, and NVIDIA's device plugin ignores it.
var brokenBy = map[uint64]string{
	46:  "it has stopped processing",
	48:  "a double-bit memory error",
	62:  "a halted micro-controller",
	64:  "a failure to remap memory",
	74:  "an NVLink error",
	79:  "it has fallen off the bus",
	95:  "an uncontained memory error",
	110: "a security fault",
	119: "a timeout of its GSP",
	120: "an error of its GSP",
	136: "a failure to train an NVLink",
	140: "an unrecovered memory error",
	143: "a failure to initialise",
	155: "an NVLink that went down",
	156: "a retired resource",
	158: "a fatal timeout",
}

// xidLog is what the driver has reported of one GPU since the probe's start.
type xidLog struct {
	watched bool
	count   uint64
	fault   string
}

// xidsOf returns a GPU's log, and subscribes to its events unless that is done.
func (l *Library) xidsOf(dev nvml.Device, uuid string) *xidLog {
	if l.xids[uuid] == nil {
		l.xids[uuid] = &xidLog{}
	}
	log := l.xids[uuid]
	if l.events != nil && !log.watched {
		log.watched = dev.RegisterEvents(nvml.EventTypeXidCriticalError, l.events) == nvml.SUCCESS
	}
	return log
}

// readXids takes in the events since the last call. WSL2 has none.
func (l *Library) readXids() {
	if !l.can("nvmlEventSetCreate") || !l.can("nvmlDeviceRegisterEvents") || !l.can("nvmlEventSetWait_v2") {
		return
	}
	if l.events == nil {
		if set, ret := l.nvml.EventSetCreate(); ret == nvml.SUCCESS {
			l.events = set
		}
		return
	}
	const eventsMax = 256 // a card may repeat an error without end
	for range eventsMax {
		event, ret := l.events.Wait(0)
		if ret != nvml.SUCCESS {
			return
		}
		uuid, _ := event.Device.GetUUID() // a lost card is missing from the inventory anyway
		log := l.xids[uuid]
		if log == nil {
			continue
		}
		log.count++
		if cause := brokenBy[event.EventData]; cause != "" {
			log.fault = fmt.Sprintf("has had Xid %d (%s): reboot", event.EventData, cause)
		}
	}
}
