package ledger

import "fmt"

// A GPU, or a part of one that is handed out by itself, has at most one active
// lease at a time (rule U6). Whoever opens a lease with one that another open
// lease has on the same host takes it over: Nomad gives a device out again only
// once its task has ended, though the last word of that may still be on its way.
//
// A device belongs to the host that used it first, or nobody could be sure of his
// own: a UUID is no secret. It moves with its supplier, or when its host retires.

// DeviceBytesMax bounds a device's UUID.
const DeviceBytesMax = 128

// device is a row of the table of devices: who had each one last.
type device struct {
	texts textRef // its UUID
	lease LeaseID
	host  HostID // of the lease, which may be forgotten
}

// Device is a device and the lease that had it last.
type Device struct {
	UUID  string
	Lease LeaseID
	Host  HostID // of the lease; 0 before the first Forget
}

func (d *Device) Fields(f *Fields) {
	f.Text("uuid", &d.UUID)
	Num(f, "lease", &d.Lease)
}

// DeviceTaken is a moment from which on a lease is not paid for one of its
// devices any more.
type DeviceTaken struct {
	Lease LeaseID // that had it
	At    Time
}

func (t *DeviceTaken) Fields(f *Fields) {
	Num(f, "lease", &t.Lease)
	Num(f, "at", &t.At)
}

// DevicesTaken follows a LeaseOpened of a task with GPUs: whichever other lease of
// the host had one of them is not paid for it any more (rule U6).
type DevicesTaken struct {
	Lease   LeaseID
	Devices []string // their UUIDs
}

func (*DevicesTaken) Kind() EntryKind { return EntryDevices }

func (d *DevicesTaken) Fields(f *Fields) {
	Num(f, "lease", &d.Lease)
	f.Texts("devices", &d.Devices)
}

func (d *DevicesTaken) lease() LeaseID { return d.Lease }

func (c *check) devices(list []string, most uint32) {
	if len(list) > int(most) {
		c.failf("devices must be at most the %d that are granted, got %d", most, len(list))
		return
	}
	for i, uuid := range list {
		c.text("devices", uuid, DeviceBytesMax)
		for _, other := range list[:i] {
			if other == uuid {
				c.failf("devices must be different ones, got %s twice", quote(uuid))
			}
		}
	}
}

func deviceNamed[T string | []byte](l *Ledger, uuid T) (row int, ok bool) {
	return lookUp(l, &l.deviceIndex, uuid, func(row int) []byte { return l.texts.from(l.devices.get(row).texts) })
}

func addDevice[T string | []byte](l *Ledger, uuid T, lease LeaseID, host HostID) {
	record := appendText(l.newRecord(), uuid)
	i, d := l.devices.add()
	*d = device{texts: l.texts.add(record), lease: lease, host: host}
	l.deviceIndex.add(l.hash(record), i)
}

// checkDevices says whether the host can have the devices.
func (l *Ledger) checkDevices(host HostID, uuids []string) (Result, bool) {
	for _, uuid := range uuids {
		i, ok := deviceNamed(l, uuid)
		if !ok {
			continue
		}
		d := l.devices.get(i)
		owner := l.hosts.get(int(d.host))
		moved := !l.lists.open.has(uint64(d.lease)) && (owner.retired || owner.supplier == l.hosts.get(int(host)).supplier)
		if d.host != host && !moved {
			return refuse(CodeForbidden, "device %s belongs to host %q", quote(uuid), l.hostName(d.host)), false
		}
	}
	return Result{}, true
}

// takeDevices gives the devices to a lease that is being opened.
func (l *Ledger) takeDevices(id LeaseID, uuids []string) {
	l.note(&DevicesTaken{Lease: id, Devices: uuids})
	host := l.leases.get(int(id)).Host
	for _, uuid := range uuids {
		i, ok := deviceNamed(l, uuid)
		if !ok {
			addDevice(l, uuid, id, host)
			continue
		}
		d := l.devices.edit(i)
		if l.lists.open.has(uint64(d.lease)) {
			l.addTaken(&DeviceTaken{Lease: d.lease, At: l.now})
		}
		d.lease, d.host = id, host
	}
}

func (l *Ledger) addTaken(t *DeviceTaken) {
	l.ownMaps()
	i, row := l.handovers.add()
	l.handoversOf[t.Lease] = append(l.handoversOf[t.Lease], i)
	if *row = *t; l.leases.get(int(t.Lease)).Reason == CloseNone {
		l.takenFrom[t.Lease] = append(l.takenFrom[t.Lease], t.At)
	}
}

// cutDevices bounds the GPU time of a lease that others have taken devices from:
// for each of those, to the time until then.
func (l *Ledger) cutDevices(id LeaseID, le *LeaseRow) {
	taken := l.takenFrom[id]
	if len(taken) == 0 {
		return
	}
	wall := le.Billed.WallMs + le.Standby.WallMs
	most := mulSat(wall, uint64(le.Resources.GPUs)-uint64(len(taken)))
	for _, at := range taken {
		most = satSum(most, min(wall, le.witnessed(at)))
	}
	le.Billed.GPUMs = le.least(le.Billed.GPUMs, most, BoundGPUs)
	le.Standby.GPUMs = le.least(le.Standby.GPUMs, most-le.Billed.GPUMs, BoundGPUs)
}

// stateOfDevices adds the devices, and when they were taken from whom.
func (l *Ledger) stateOfDevices(st *State) {
	for _, d := range l.devices.all() {
		out := Device{UUID: string(l.texts.text(d.texts, 0)), Lease: d.lease}
		if l.Forgets() {
			out.Host = d.host
		}
		st.Devices = append(st.Devices, out)
	}
	st.DevicesTaken = rowsOf(&l.handovers)
}

func (l *Ledger) restoreDevices(st *State) error {
	for i, d := range st.Devices {
		le, kept := l.leaseRow(d.Lease)
		if kept && !l.Forgets() {
			d.Host = le.Host
		}
		known := kept && d.Host == le.Host || l.Forgotten(d.Lease) && l.hosts.has(int(d.Host))
		if _, dup := deviceNamed(l, d.UUID); dup || !within([]byte(d.UUID), DeviceBytesMax) || !known {
			return fmt.Errorf("restore device %d: %.200q of lease %d", i+1, d.UUID, d.Lease)
		}
		addDevice(l, d.UUID, d.Lease, d.Host)
	}
	for i, t := range st.DevicesTaken {
		if !l.leases.has(uint64(t.Lease)) || t.At > l.now || t.At < l.leases.get(int(t.Lease)).Opened {
			return fmt.Errorf("restore taken device %d: %+v", i+1, t)
		}
		if l.addTaken(&t); len(l.takenFrom[t.Lease]) > int(l.leases.get(int(t.Lease)).Resources.GPUs) {
			return fmt.Errorf("restore taken device %d: more than lease %d has", i+1, t.Lease)
		}
	}
	return nil
}
