package ledger

import "slices"

// The limits on one receiver's messages. They keep its row within a frame of a snapshot.
const (
	OutboxMax         = 50
	MessagesPerDayMax = 100
	MessageBytesMax   = 8192
	CausesMax         = 20_000
)

// Cause is the hash of what a message is about, such as one host's trouble.
type Cause uint64

func listCauses(f *Fields, name string, list *[]Cause) {
	listOf(f, name, list, func(c *Cause, f *Fields) { Num(f, "cause", c) })
}

// Message is a notification that its receiver hasn't taken yet.
type Message struct {
	Number uint64 // from 1, per receiver
	Queued Time
	Code   string
	Text   string
}

// Fields implements Lister.
func (m *Message) Fields(f *Fields) {
	Num(f, "number", &m.Number)
	Num(f, "queued", &m.Queued)
	f.Text("code", &m.Code)
	f.Text("text", &m.Text)
}

// QueueMessage puts a message into a receiver's outbox. The ledger refuses it if the receiver was
// told of one of its causes, so two leaders can't both queue it.
type QueueMessage struct {
	Receiver uint32
	Causes   []Cause
	Code     string
	Text     string
}

func (*QueueMessage) Kind() CommandKind { return KindQueueMessage }

func (c *QueueMessage) Fields(f *Fields) {
	Num(f, "receiver", &c.Receiver)
	listCauses(f, "causes", &c.Causes)
	f.Text("code", &c.Code)
	f.Text("text", &c.Text)
}

// AckMessage removes a message that its receiver has taken.
type AckMessage struct {
	Receiver uint32
	Number   uint64
}

func (*AckMessage) Kind() CommandKind { return KindAckMessage }

func (c *AckMessage) Fields(f *Fields) {
	Num(f, "receiver", &c.Receiver)
	Num(f, "number", &c.Number)
}

// ForgetCauses forgets causes that are over, so that their return makes a new message.
type ForgetCauses struct {
	Receiver uint32
	Causes   []Cause
}

func (*ForgetCauses) Kind() CommandKind { return KindForgetCauses }

func (c *ForgetCauses) Fields(f *Fields) {
	Num(f, "receiver", &c.Receiver)
	listCauses(f, "causes", &c.Causes)
}

// Told reports whether a message about the cause was queued.
func (r *Receiver) Told(c Cause) bool {
	_, ok := slices.BinarySearch(r.Causes, c)
	return ok
}

// HasRoom reports whether the limits allow another message with so many causes.
func (r *Receiver) HasRoom(now Time, causes int) bool {
	return len(r.Outbox) < OutboxMax && len(r.Causes)+causes <= CausesMax && r.Queued.plusOne(now).Count <= MessagesPerDayMax
}

func (l *Ledger) queueMessage(c *QueueMessage) Result {
	var ck check
	ck.name("code", c.Code)
	ck.within("bytes of text", uint64(len(c.Text)), 1, MessageBytesMax)
	if res, ok := ck.result(); !ok {
		return res
	}
	return l.editReceiver(c.Receiver, func(r *Receiver) Result {
		switch {
		case slices.ContainsFunc(c.Causes, r.Told):
			return refuse(CodeExists, "receiver %d was told of this cause", r.ID)
		case !r.HasRoom(l.now, len(c.Causes)):
			return refuse(CodeForbidden, "receiver %d has reached a limit on messages", r.ID)
		}
		r.LastMessage, r.Queued, r.Causes = r.LastMessage+1, r.Queued.plusOne(l.now), slices.Concat(r.Causes, c.Causes)
		slices.Sort(r.Causes)
		r.Outbox = append(slices.Clip(r.Outbox), Message{Number: r.LastMessage, Queued: l.now, Code: c.Code, Text: c.Text})
		return Result{ID: r.LastMessage}
	})
}

func (l *Ledger) ackMessage(c *AckMessage) Result {
	return l.editReceiver(c.Receiver, func(r *Receiver) Result {
		r.Outbox = slices.DeleteFunc(slices.Clone(r.Outbox), func(m Message) bool { return m.Number == c.Number })
		r.LastTaken = l.now
		return Result{}
	})
}

func (l *Ledger) forgetCauses(c *ForgetCauses) Result {
	over := slices.Sorted(slices.Values(c.Causes))
	return l.editReceiver(c.Receiver, func(r *Receiver) Result {
		r.Causes = slices.DeleteFunc(slices.Clone(r.Causes), func(cause Cause) bool {
			_, found := slices.BinarySearch(over, cause)
			return found
		})
		return Result{}
	})
}
