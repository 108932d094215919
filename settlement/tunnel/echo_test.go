package tunnel

import (
	"bytes"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestH5_AProofIsGoodForOneHostAndNonce(t *testing.T) {
	p, stranger, nonce := newPair(t), newKey(t), Nonce{1}
	p.dial(t)
	proof, err := Echo(t.Context(), p.addr, public(p.gate), p.key, nonce)
	if err != nil || !proof.Verify(public(p.gate), public(p.key), nonce) {
		t.Fatalf("got %+v, %v", proof, err)
	}
	shorter := Proof{RoundTrip: proof.RoundTrip - time.Microsecond, Signature: proof.Signature}
	if proof.Verify(public(p.gate), public(stranger), nonce) || proof.Verify(public(p.gate), public(p.key), Nonce{2}) ||
		proof.Verify(public(stranger), public(p.key), nonce) || shorter.Verify(public(p.gate), public(p.key), nonce) {
		t.Error("the proof holds for another host, nonce, gateway or time")
	}

	// An idle host is measured too, but the gateway keeps nothing of it.
	if _, err := Echo(t.Context(), p.addr, public(p.gate), stranger, nonce); err != nil {
		t.Fatal(err)
	}
	_, keepsHost := p.g.RoundTrip(public(p.key))
	_, keepsStranger := p.g.RoundTrip(public(stranger))
	if !keepsHost || keepsStranger {
		t.Errorf("the gateway knows the connected host's distance: %t, and the other's: %t", keepsHost, keepsStranger)
	}
}

// lateWriter delays each write by the next of its delays.
type lateWriter struct {
	net.Conn
	delaysMs []time.Duration
}

func (w *lateWriter) Write(b []byte) (int, error) {
	time.Sleep(w.delaysMs[0] * time.Millisecond)
	w.delaysMs = w.delaysMs[1:]
	return w.Conn.Write(b)
}

func TestH5_AHostCanOnlyBeLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, err := NewGateway(newKey(t), nil)
		if err != nil {
			t.Fatal(err)
		}
		host := public(newKey(t))
		here, there := net.Pipe()
		go func() { _ = g.timeEchoes(here, host) }()
		proof, err := answerEchoes(&lateWriter{there, []time.Duration{0, 90, 45, 41, 300, 42, 50, 60, 70}}, Nonce{})
		if err != nil || proof.RoundTrip != 41*time.Millisecond {
			t.Errorf("got %v, %v, want the shortest echo", proof.RoundTrip, err)
		}

		var sent bytes.Buffer
		inAdvance := struct {
			io.Reader
			io.Writer
		}{bytes.NewReader(make([]byte, 1000)), &sent}
		if err := g.timeEchoes(inAdvance, host); err == nil || sent.Len() != echoBytes {
			t.Errorf("echoes sent in advance got %d bytes and the error %v", sent.Len(), err)
		}
	})
}
