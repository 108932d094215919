package hostapi

import "strings"

// EventCodeKey is the key of an event's code in the Details of Nomad's task event.
const EventCodeKey = "code"

// An EventCode says what a task event of the driver means. Programs use it instead of the event's text.
type EventCode string

// The codes.
const (
	EventLeaseOpened   EventCode = "lease_opened"
	EventImage         EventCode = "image"          // the image was pulled or found in the cache
	EventDownload      EventCode = "download"       // how far the image's download is
	EventModel         EventCode = "model"          // a model is being downloaded, or has arrived
	EventServiceOnly   EventCode = "service_only"   // the task has no network but its service
	EventNotReady      EventCode = "not_ready"      // the task runs, but its readiness check hasn't passed
	EventCheckFailed   EventCode = "check_failed"   // what a starting task does instead of passing that check
	EventStandby       EventCode = "standby"        // the task is ready, and has no slot
	EventSlotTaken     EventCode = "slot_taken"     // the task serves
	EventSlotReleased  EventCode = "slot_released"  // the task is a standby again
	EventGPUIdle       EventCode = "gpu_idle"       // a card hasn't been used for 5 minutes
	EventGPUFaulty     EventCode = "gpu_faulty"     // a card has a fault that may have changed the task's results
	EventGPUShared     EventCode = "gpu_shared"     // the machine's owner uses a card too
	EventIdleWarning   EventCode = "idle_warning"   // a run with --stop-idle will be stopped
	EventIdleWithdrawn EventCode = "idle_withdrawn" // that warning no longer holds
	EventNotice        EventCode = "notice"         // anything else, for people to read
)

// eventOpenings has the words with which each code's text begins. hostd stores and sends events as text.
var eventOpenings = map[EventCode]string{
	EventLeaseOpened:   "Lease ",
	EventImage:         "Image ",
	EventDownload:      "Downloading ",
	EventModel:         "Model ",
	EventServiceOnly:   "Users reach the task by its service",
	EventNotReady:      "It runs, and is shown as pending until it is ready",
	EventCheckFailed:   "Not ready: ",
	EventStandby:       "Standing by",
	EventSlotTaken:     "Active: ",
	EventSlotReleased:  "Gave its slot up",
	EventGPUIdle:       "A GPU was idle for 5 minutes, and is billed all the same: check that the program uses CUDA on every card",
	EventGPUFaulty:     "A GPU of the task is faulty, so check the task's results",
	EventGPUShared:     "The machine's owner has begun to use a GPU of the task, which may run slower or lack memory",
	EventIdleWarning:   "The run is idle, and will be stopped at ",
	EventIdleWithdrawn: "The run no longer counts as idle, as of ",
}

// Text returns the text of an event with this code: its opening words, then rest.
func (c EventCode) Text(rest string) string { return eventOpenings[c] + rest }

// CodeOf returns the code of an event whose text was made by Text.
func CodeOf(text string) EventCode {
	for code, opening := range eventOpenings {
		if strings.HasPrefix(text, opening) {
			return code
		}
	}
	return EventNotice
}
