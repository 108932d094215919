package ledger

import "slices"

// The limits on receivers. Strangers choose the addresses, so these bound what a third party can be sent.
const (
	ReceiversMax       = 5  // of one party
	ReceiversPerDayMax = 10 // that one party adds within 24 hours
	TestsPerDayMax     = 5  // of one receiver
	AddressBytesMax    = 512
)

// Channel is how a receiver is reached. Replicated numbers.
type Channel uint8

// The channels.
const (
	ChannelMail    Channel = 1
	ChannelWebhook Channel = 2
)

// String returns the channel's name.
func (c Channel) String() string { return nameOf(c, "mail", "webhook") }

// AddReceiver has a party's notifications sent to an address. Result.ID is the receiver's id.
type AddReceiver struct {
	Party   Party // PartyTreasury: the operators
	Name    string
	Channel Channel
	Address string
}

func (*AddReceiver) Kind() CommandKind { return KindAddReceiver }

func (c *AddReceiver) Fields(f *Fields) {
	Num(f, "party", &c.Party)
	f.Text("name", &c.Name)
	Num(f, "channel", &c.Channel)
	f.Text("address", &c.Address)
}

// RemoveReceiver ends a receiver and drops its waiting messages.
type RemoveReceiver struct{ Receiver uint32 }

func (*RemoveReceiver) Kind() CommandKind { return KindRemoveReceiver }

func (c *RemoveReceiver) Fields(f *Fields) { Num(f, "receiver", &c.Receiver) }

// CountTestMessage counts a test message against the day's limit. Result.ID is the message's number.
type CountTestMessage struct{ Receiver uint32 }

func (*CountTestMessage) Kind() CommandKind { return KindCountTestMessage }

func (c *CountTestMessage) Fields(f *Fields) { Num(f, "receiver", &c.Receiver) }

// Receiver is a row of the table of receivers. It holds no secret. Its lists may not be changed.
type Receiver struct {
	ID uint32
	AddReceiver
	Added   Time
	Removed bool

	Causes      []Cause // that it has had a message about, sorted
	Outbox      []Message
	LastMessage uint64 // the highest number so far
	LastTaken   Time

	Queued, Tests DailyCount
}

func (r Receiver) rowID() uint32 { return r.ID }

// Fields implements Lister.
func (r *Receiver) Fields(f *Fields) {
	Num(f, "id", &r.ID)
	r.AddReceiver.Fields(f)
	Num(f, "added", &r.Added)
	f.Bool("removed", &r.Removed)
	listCauses(f, "causes", &r.Causes)
	List(f, "outbox", &r.Outbox)
	Num(f, "last_message", &r.LastMessage)
	Num(f, "last_taken", &r.LastTaken)
	for _, c := range []*DailyCount{&r.Queued, &r.Tests} {
		Num(f, "day", &c.Day)
		Num(f, "count", &c.Count)
	}
}

// DailyCount is a count that starts again at midnight UTC.
type DailyCount struct{ Day, Count uint32 }

func (c DailyCount) plusOne(now Time) DailyCount {
	if day := uint32(now / dayMs); day != c.Day {
		return DailyCount{day, 1}
	}
	return DailyCount{c.Day, c.Count + 1}
}

func checkReceiver(ck *check, r Receiver) {
	ck.party(r.Party, r.Name, JOULE)
	ck.within("channel", uint64(r.Channel), uint64(ChannelMail), uint64(ChannelWebhook))
	ck.text("address", r.Address, AddressBytesMax)
	if !slices.IsSorted(r.Causes) {
		ck.failf("causes must be sorted")
	}
}

func (l *Ledger) addReceiver(c *AddReceiver) Result {
	row := Receiver{ID: l.ReceiverCount() + 1, AddReceiver: *c, Added: l.now}
	var ck check
	checkReceiver(&ck, row)
	if res, ok := ck.result(); !ok {
		return res
	}
	if _, res := l.payer(c.Party, c.Name, JOULE, 0); res.Code != CodeOK {
		return res
	}
	active, recent := 0, 0
	for i := range l.receivers {
		r := &l.receivers[i]
		if r.Party != c.Party || r.Name != c.Name {
			continue
		}
		if l.now-r.Added < dayMs {
			recent++
		}
		if r.Removed {
			continue
		}
		active++
		if r.AddReceiver == *c {
			return refuse(CodeExists, "address %s is receiver %d already", quote(c.Address), r.ID)
		}
	}
	switch {
	case active >= ReceiversMax:
		return refuse(CodeForbidden, "there are %d receivers, which is the limit: remove one first", active)
	case recent >= ReceiversPerDayMax:
		return refuse(CodeForbidden, "%d receivers were added within 24 hours, which is the limit", recent)
	}
	l.receivers.put(row)
	return Result{ID: uint64(row.ID)}
}

// editReceiver keeps what edit does to a receiver, unless edit refuses.
func (l *Ledger) editReceiver(id uint32, edit func(*Receiver) Result) Result {
	r, ok := l.Receiver(id)
	if !ok || r.Removed {
		return refuse(CodeNotFound, "receiver %d not found", id)
	}
	res := edit(&r)
	if res.Code == CodeOK {
		l.receivers.put(r)
	}
	return res
}

func (l *Ledger) removeReceiver(c *RemoveReceiver) Result {
	return l.editReceiver(c.Receiver, func(r *Receiver) Result {
		r.Removed, r.Causes, r.Outbox = true, nil, nil
		return Result{}
	})
}

func (l *Ledger) countTestMessage(c *CountTestMessage) Result {
	return l.editReceiver(c.Receiver, func(r *Receiver) Result {
		r.Tests = r.Tests.plusOne(l.now)
		if r.Tests.Count > TestsPerDayMax {
			return refuse(CodeForbidden, "receiver %d has had %d test messages today, which is the limit", r.ID, TestsPerDayMax)
		}
		r.LastMessage++
		return Result{ID: r.LastMessage}
	})
}

// ReceiverCount returns how many receivers were ever added; ids run from 1 to it.
func (l *Ledger) ReceiverCount() uint32 { return uint32(len(l.receivers)) }

// Receiver returns a receiver, also a removed one.
func (l *Ledger) Receiver(id uint32) (Receiver, bool) { return l.receivers.get(id) }
