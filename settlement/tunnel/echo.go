package tunnel

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"github.com/joulecloud/joule/keepalive"
)

// A host measures its distance on a connection of its own, which any key may open. It sends a nonce, and
// echoes random bytes several times. It can delay an echo but can't send one early (rule H5). The
// gateway then signs the shortest time, so that the host can show it to the servers.
const (
	echoName  = "echo.joule.invalid" // the TLS server name that asks for this instead of a tunnel
	echoes    = 8
	echoBytes = 16
)

// Nonce ties a proof to one round of measurements.
type Nonce [16]byte

// Proof is a gateway's signed measurement of a host's round trip.
type Proof struct {
	RoundTrip time.Duration // in whole microseconds
	Signature []byte
}

func (p Proof) statement(host ed25519.PublicKey, nonce Nonce) []byte {
	return fmt.Appendf(nil, "joule round trip v1\x00%x\x00%x\x00%d", []byte(host), nonce, p.RoundTrip.Microseconds())
}

// Verify reports whether the gateway made the proof for this host and nonce.
func (p Proof) Verify(gateway, host ed25519.PublicKey, nonce Nonce) bool {
	return ed25519.Verify(gateway, p.statement(host, nonce), p.Signature)
}

// Echo has the gateway at addr measure the host's round trip.
func Echo(ctx context.Context, addr string, gateway ed25519.PublicKey, host ed25519.PrivateKey, nonce Nonce) (Proof, error) {
	cfg, err := hostTLS(host, gateway)
	if err != nil {
		return Proof{}, err
	}
	cfg.ServerName = echoName
	ctx, cancel := context.WithTimeout(ctx, handshakeWait)
	defer cancel()
	raw, err := keepalive.DialProxied(ctx, new(net.Dialer).DialContext, addr)
	if err != nil {
		return Proof{}, err
	}
	context.AfterFunc(ctx, func() { _ = raw.Close() })
	return answerEchoes(tls.Client(raw, cfg), nonce)
}

func answerEchoes(c io.ReadWriter, nonce Nonce) (Proof, error) {
	if _, err := c.Write(nonce[:]); err != nil {
		return Proof{}, err
	}
	for range echoes {
		var random [echoBytes]byte
		if _, err := io.ReadFull(c, random[:]); err != nil {
			return Proof{}, err
		}
		if _, err := c.Write(random[:]); err != nil {
			return Proof{}, err
		}
	}
	var result [8 + ed25519.SignatureSize]byte
	if _, err := io.ReadFull(c, result[:]); err != nil {
		return Proof{}, err
	}
	return Proof{RoundTrip: time.Duration(binary.BigEndian.Uint64(result[:])) * time.Microsecond, Signature: result[8:]}, nil
}

// timeEchoes is the gateway's side of Echo.
func (g *Gateway) timeEchoes(c io.ReadWriter, host ed25519.PublicKey) error {
	var nonce Nonce
	if _, err := io.ReadFull(c, nonce[:]); err != nil {
		return err
	}
	var times []time.Duration
	for range echoes {
		var random, echo [echoBytes]byte
		rand.Read(random[:])
		began := time.Now()
		if _, err := c.Write(random[:]); err != nil {
			return err
		}
		if _, err := io.ReadFull(c, echo[:]); err != nil {
			return err
		}
		if echo != random {
			return errors.New("the host's echo differs")
		}
		times = append(times, time.Since(began))
	}
	proof := Proof{RoundTrip: slices.Min(times)}
	g.noteRoundTrip(host, proof.RoundTrip)
	result := binary.BigEndian.AppendUint64(nil, uint64(proof.RoundTrip.Microseconds()))
	_, err := c.Write(append(result, ed25519.Sign(g.key, proof.statement(host, nonce))...))
	return err
}

// noteRoundTrip keeps the distance of a host that has a tunnel here. Queues only add time, so the
// distance falls at once and rises slowly.
func (g *Gateway) noteRoundTrip(host ed25519.PublicKey, measured time.Duration) {
	if !g.Connected(host) {
		return
	}
	if before, ok := g.RoundTrip(host); ok && before < measured {
		measured = (3*before + measured) / 4
	}
	g.roundTrips.Store([ed25519.PublicKeySize]byte(host), measured)
}

// RoundTrip returns a connected host's distance, if this gateway has measured it.
func (g *Gateway) RoundTrip(host ed25519.PublicKey) (_ time.Duration, measured bool) {
	if len(host) != ed25519.PublicKeySize {
		return 0, false
	}
	value, _ := g.roundTrips.Load([ed25519.PublicKeySize]byte(host))
	roundTrip, measured := value.(time.Duration)
	return roundTrip, measured
}
