package ledger

import "slices"

const (
	// RoundTripsMax bounds the gateways in a host's location.
	RoundTripsMax = 128
	// roundTripsLastMs is how long round trips count. A host that moves can't keep them by refusing to be measured.
	roundTripsLastMs = 2 * dayMs
)

// Location is where a host is: its measured distance from the gateways, and its declared country. It moves no money.
type Location struct {
	Host       HostID
	MeasuredAt Time
	RoundTrips []RoundTrip
	Country    string // ISO 3166-1 alpha-2; "": not declared
	Refuted    []Refutation
}

// RoundTrip is a host's distance from a gateway, rounded up.
type RoundTrip struct {
	Gateway string
	Ms      uint32
}

// Refutation says why a host can't be in a country.
type Refutation struct{ Country, Why string }

// Fields implements Lister.
func (r *RoundTrip) Fields(f *Fields) {
	f.Text("gateway", &r.Gateway)
	Num(f, "ms", &r.Ms)
}

// Fields implements Lister.
func (r *Refutation) Fields(f *Fields) {
	f.Text("country", &r.Country)
	f.Text("why", &r.Why)
}

func (at Location) rowID() uint32 { return uint32(at.Host) }

// Fields implements Lister.
func (at *Location) Fields(f *Fields) {
	Num(f, "host", &at.Host)
	Num(f, "measured_at", &at.MeasuredAt)
	List(f, "round_trips", &at.RoundTrips)
	f.Text("country", &at.Country)
	List(f, "refuted", &at.Refuted)
}

// Location returns a host's location, without round trips that are too old. Its lists may not be changed.
func (l *Ledger) Location(id HostID) Location {
	at, _ := l.locations.get(uint32(id))
	at.Host = id
	if l.now-at.MeasuredAt > roundTripsLastMs {
		at.RoundTrips = nil
	}
	return at
}

// RoundTripMs returns the host's distance from a gateway, if that was measured.
func (at *Location) RoundTripMs(gateway string) (ms uint32, measured bool) {
	for _, r := range at.RoundTrips {
		if r.Gateway == gateway {
			return r.Ms, true
		}
	}
	return 0, false
}

// WhyNotIn returns what refutes that the host is in a country, or "".
func (at *Location) WhyNotIn(country string) string {
	for _, r := range at.Refuted {
		if r.Country == country {
			return r.Why
		}
	}
	return ""
}

func (c *check) country(field, code string) {
	isLetter := func(b byte) bool { return 'A' <= b && b <= 'Z' }
	if len(code) != 2 || !isLetter(code[0]) || !isLetter(code[1]) {
		c.failf("%s must be two capital letters, got %s", field, quote(code))
	}
}

func (c *check) roundTrips(list []RoundTrip) {
	c.within("number of round_trips", uint64(len(list)), 0, RoundTripsMax)
	for _, r := range list {
		c.name("round_trips.gateway", r.Gateway)
		c.within("round_trips.ms", uint64(r.Ms), 1, hourMs)
	}
}

func (c *check) refutation(r Refutation) {
	c.country("refutes.country", r.Country)
	c.text("refutes.why", r.Why, WhyBytesMax)
}

func (l *Ledger) checkLocation(ck *check, at Location) {
	ck.within("time", uint64(at.MeasuredAt), 0, uint64(l.now))
	ck.roundTrips(at.RoundTrips)
	if at.Country != "" {
		ck.country("country", at.Country)
	}
	for _, r := range at.Refuted {
		ck.refutation(r)
	}
}

// RecordRoundTrips replaces a host's round trips (rule H5).
type RecordRoundTrips struct {
	Host       string
	RoundTrips []RoundTrip
	Refutes    Refutation // zero: they refute nothing
}

// Kind implements Command.
func (*RecordRoundTrips) Kind() CommandKind { return KindRecordRoundTrips }

// Fields implements Command.
func (c *RecordRoundTrips) Fields(f *Fields) {
	f.Text("host", &c.Host)
	List(f, "round_trips", &c.RoundTrips)
	c.Refutes.Fields(f)
}

func (l *Ledger) recordRoundTrips(c *RecordRoundTrips) Result {
	var ck check
	ck.roundTrips(c.RoundTrips)
	refutes := c.Refutes != Refutation{}
	if refutes {
		ck.refutation(c.Refutes)
	}
	if res, ok := ck.result(); !ok {
		return res
	}
	id, ok := hostNamed(l, c.Host)
	if !ok {
		return refuse(CodeNotFound, "host %s not found", quote(c.Host))
	}
	at := l.Location(id)
	at.MeasuredAt = l.now
	at.RoundTrips = append([]RoundTrip(nil), c.RoundTrips...)
	if refutes && at.WhyNotIn(c.Refutes.Country) == "" {
		at.Refuted = append(slices.Clip(at.Refuted), c.Refutes)
	}
	l.locations.put(at)
	return Result{}
}

// SetCountry is a supplier's declaration of where a host is (rule H6).
type SetCountry struct {
	Host     string
	Country  string // "": withdraw the declaration
	Overrule bool   // forget the host's refutations; the server lets only operators do that
}

// Kind implements Command.
func (*SetCountry) Kind() CommandKind { return KindSetCountry }

// Fields implements Command.
func (c *SetCountry) Fields(f *Fields) {
	f.Text("host", &c.Host)
	f.Text("country", &c.Country)
	f.Bool("overrule", &c.Overrule)
}

func (l *Ledger) setCountry(c *SetCountry) Result {
	var ck check
	ck.name("host", c.Host)
	if c.Country != "" {
		ck.country("country", c.Country)
	}
	if res, ok := ck.result(); !ok {
		return res
	}
	id, ok := hostNamed(l, c.Host)
	if !ok {
		return refuse(CodeNotFound, "host %q not found", c.Host)
	}
	at, _ := l.locations.get(uint32(id))
	if c.Overrule {
		at.Refuted = nil
	}
	if why := at.WhyNotIn(c.Country); why != "" {
		return refuse(CodeForbidden, "host %q can't be in %s: %s", c.Host, c.Country, why)
	}
	if at.Country != "" && at.Country != c.Country && l.hosts.get(int(id)).openLeases > 0 {
		return refuse(CodeForbidden, "host %q has tasks, which may rely on its being in %s: drain it first", c.Host, at.Country)
	}
	at.Host, at.Country = id, c.Country
	l.locations.put(at)
	return Result{}
}
