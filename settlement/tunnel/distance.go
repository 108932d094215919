package tunnel

import (
	"context"
	"encoding/binary"
	"io"
	"time"
)

// askPrefix begins the name of a call that only asks for a distance. No private name has it.
const askPrefix = "?"

// Distance asks the gateway for its round trip to the task that would get a call. Don't ask a
// gateway that doesn't measure hosts: it refuses, but only after seconds.
func (u *Uplink) Distance(ctx context.Context, lease uint64, name string) (time.Duration, error) {
	c, err := u.Call(ctx, lease, askPrefix+name)
	if err != nil {
		return 0, err
	}
	defer func() { _ = c.Close() }()
	defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Now()) })()
	var micros [4]byte
	_, err = io.ReadFull(c, micros[:])
	return time.Duration(binary.BigEndian.Uint32(micros[:])) * time.Microsecond, err
}

// TellDistance answers a call that has AsksDistance set.
func (c *Call) TellDistance(roundTrip time.Duration) error {
	_, err := c.Conn.Write(binary.BigEndian.AppendUint32([]byte{byte(accepted)}, uint32(roundTrip.Microseconds())))
	return err
}

// Ping makes a living gateway send something, and returns when it has.
func (u *Uplink) Ping() { _, _ = u.session.Ping() }

// Heard reports whether anything has arrived since the last call.
func (u *Uplink) Heard() bool { return u.wire.heard.Swap(false) }
