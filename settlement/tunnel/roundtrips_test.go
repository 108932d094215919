package tunnel

import (
	"crypto/ed25519"
	"crypto/tls"
	"io"
	"net"
	"os"
	"os/exec"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// inOwnProcess runs the calling test again in a new process, and returns true only there.
// yamux keeps timers in a global pool, and a timer can't cross the edge of a synctest bubble.
func inOwnProcess(t *testing.T) bool {
	t.Helper()
	const inside = "JOULE_TEST_OWN_PROCESS"
	if os.Getenv(inside) != "" {
		return true
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.timeout=2m", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), inside+"=1")
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Fatal(err)
	}
	return false
}

// delayedPipe is a connection in memory on which every byte takes delay.
func delayedPipe(delay time.Duration) (a, b net.Conn) {
	a, nearA := net.Pipe()
	b, nearB := net.Pipe()
	go passLate(nearA, nearB, delay)
	go passLate(nearB, nearA, delay)
	return a, b
}

// In virtual time only the link takes time, so the clock counts round trips on any machine.
func TestRoundTrips(t *testing.T) {
	if !inOwnProcess(t) {
		return
	}
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = 100 * time.Millisecond
		defer time.Sleep(time.Hour) // lets the last timers fire
		gateKey := newKey(t)
		g, err := NewGateway(gateKey, func(ed25519.PublicKey) bool { return true })
		if err != nil {
			t.Fatal(err)
		}
		defer g.Close()
		open := func(serve func(*Uplink)) net.Conn {
			key := newKey(t)
			cfg, err := hostTLS(key, public(gateKey))
			if err != nil {
				t.Fatal(err)
			}
			hostEnd, gatewayEnd := delayedPipe(roundTrip / 2)
			go g.Take(tls.Server(gatewayEnd, g.tls))
			u, err := newUplink(t.Context(), hostEnd, cfg)
			if err != nil {
				t.Fatal(err)
			}
			go serve(u)
			c, err := g.To(public(key)).Open(t.Context(), 1, 1)
			if err != nil {
				t.Fatal(err)
			}
			return c
		}

		// The tunnel holds no small message back.
		c := open(echo)
		for range 20 {
			began := time.Now()
			if _, err := io.WriteString(c, "x"); err != nil {
				t.Fatal(err)
			}
			if _, err := io.ReadFull(c, make([]byte, 1)); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(began); took != roundTrip {
				t.Errorf("an echo took %v, want one round trip of %v", took, roundTrip)
			}
		}

		// A long link doesn't hold back a reader that keeps up.
		c = open(func(u *Uplink) { answering(u, new(atomic.Int64)) })
		const bytes = 48 << 20
		began := time.Now()
		buf := make([]byte, 2*windowMax) // every read empties the stream's buffer, so the reader never lags
		for read := 0; read < bytes; {
			n, err := c.Read(buf)
			if err != nil {
				t.Fatal(err)
			}
			read += n
		}
		trips := float64(time.Since(began)) / float64(roundTrip)
		t.Logf("%d MiB in %.1f round trips", bytes>>20, trips)
		if most := float64(bytes) / windowFirst / 3; trips > most {
			t.Errorf("%d MiB took %.1f round trips, want at most %.0f", bytes>>20, trips, most)
		}
	})
}
