package session

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/wire"
)

// stream is one session to one server.
type stream struct {
	s      *Sessions
	srv    *server
	bidi   carrier
	down   chan *joulev1.SessionDown // closed when the server's side ended
	ended  error                     // why; set before down is closed
	alive  *time.Timer               // cuts the session when the server is silent
	limit  atomic.Int64              // of that silence, ns
	hostID wire.HostID

	id     uint64 // this session's
	server string // who is at the other end
	pace   heartbeatIntervals

	keepsProvisional bool // the server does

	beat    uint64 // number of the last heartbeat
	batch   uint64 // number of the last batch
	flight  []wire.Record
	late    *time.Timer // the answer to the batch under way is overdue
	dirty   bool        // there may be records to send
	paused  *time.Timer // ends the pause after a batch that was turned away
	pausing bool
	pause   time.Duration

	unanswered      int       // heartbeats with members since the server's last acknowledgement
	unansweredSince time.Time // the first of them
}

// session makes one session and serves it until it breaks or ctx ends. worked
// says that the server did something useful in it, so that the next attempt
// need not wait long.
func (s *Sessions) session(ctx context.Context, srv *server, opened func()) (worked bool, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	bidi, err := s.openCarrier(ctx, srv)
	if err != nil {
		cancel(nil)
		return false, classify(srv.url, err)
	}
	st := &stream{
		s: s, srv: srv, bidi: bidi, dirty: true, id: s.last.Add(1),
		down:  make(chan *joulev1.SessionDown),
		pause: s.cfg.BackoffMin,
	}
	st.limit.Store(int64(s.cfg.Silence))
	silent := fmt.Errorf("%s: said nothing for %v", srv.url, s.cfg.Silence)
	st.alive = time.AfterFunc(s.cfg.Silence, func() { cancel(silent) })
	st.late, st.paused = stopped(), stopped()
	var reader sync.WaitGroup
	reader.Go(func() { st.receive(ctx) })
	defer func() {
		st.alive.Stop()
		st.late.Stop()
		st.paused.Stop()
		st.release()
		s.host.Ended(st.id)
		cancel(nil)
		// net/http sees that the context has ended only between reads of the
		// request's body, so that has to end too before Receive returns. Both
		// errors only say that the stream is over already.
		_ = bidi.CloseRequest()
		reader.Wait()
		_ = bidi.CloseResponse()
	}()

	if err = st.greet(ctx); err == nil {
		srv.set(true, nil)
		opened()
		worked, err = st.serve(ctx)
	}
	if cause := context.Cause(ctx); cause != nil {
		return worked, cause
	}
	// A send fails with no more than "EOF": the reason is on the other side.
	if errors.Is(err, io.EOF) {
		unsaid := time.AfterFunc(time.Second, func() { cancel(err) })
		for range st.down {
		}
		unsaid.Stop()
		err = st.why(ctx)
	}
	return worked, err
}

func stopped() *time.Timer {
	t := time.NewTimer(time.Hour)
	t.Stop()
	return t
}

// receive hands the server's messages to the session's goroutine.
func (st *stream) receive(ctx context.Context) {
	defer close(st.down)
	for {
		m, err := st.bidi.Receive()
		if err != nil {
			st.ended = fmt.Errorf("%s: closed the session", st.srv.url)
			if !errors.Is(err, io.EOF) {
				st.ended = classify(st.srv.url, err)
			}
			return
		}
		if refusal := m.GetRefusal(); refusal != nil {
			st.ended = classifyReason(st.srv.url, refusal)
			return
		}
		st.alive.Reset(time.Duration(st.limit.Load()))
		select {
		case st.down <- m:
		case <-ctx.Done():
			return
		}
	}
}

// why says why the server's side ended.
func (st *stream) why(ctx context.Context) error {
	if st.ended == nil {
		return context.Cause(ctx)
	}
	return st.ended
}

// next returns the server's next message.
func (st *stream) next(ctx context.Context) (*joulev1.SessionDown, error) {
	select {
	case m, ok := <-st.down:
		if !ok {
			return nil, st.why(ctx)
		}
		return m, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// greet proves who we are and learns what the server wants.
func (st *stream) greet(ctx context.Context) error {
	cfg := &st.s.cfg
	err := st.bidi.Send(&joulev1.SessionUp{Message: &joulev1.SessionUp_Hello{Hello: &joulev1.Hello{
		Host: cfg.Host, Class: cfg.Class, Version: cfg.Version,
		Incarnation: cfg.Incarnation[:], BootId: cfg.BootID[:],
	}}})
	if err != nil {
		return err
	}
	m, err := st.next(ctx)
	if err != nil {
		return err
	}
	nonce := m.GetChallenge().GetNonce()
	if len(nonce) != 32 {
		return fmt.Errorf("%s: sent a challenge of %d bytes, want 32", st.srv.url, len(nonce))
	}
	sig := ed25519.Sign(cfg.Key, wire.SessionSigningBytes(nonce, cfg.Host, cfg.Incarnation[:]))
	if err := st.bidi.Send(&joulev1.SessionUp{Message: &joulev1.SessionUp_Proof{Proof: &joulev1.Proof{Signature: sig}}}); err != nil {
		return err
	}
	if m, err = st.next(ctx); err != nil {
		return err
	}
	w := m.GetWelcome()
	if w == nil {
		return fmt.Errorf("%s: sent %T in place of a welcome", st.srv.url, m.GetMessage())
	}
	st.hostID = wire.HostID(w.GetHostId())
	st.server = cmp.Or(w.GetServerId(), w.GetServer())
	st.s.roster.Heard(st.srv.url, &joulev1.Membership{SenderId: st.server})
	if h, ok := st.bidi.(httpCarrier); ok {
		st.srv.tells(readClock(h.ResponseHeader()))
	} else {
		st.srv.tells(serverClock{time.UnixMilli(w.GetUnixMs()), sinceBoot()})
	}
	st.pace = intervalsOf(w)
	st.pace.idle = max(st.pace.idle, cfg.IdleHeartbeatMin)
	st.keepsProvisional = w.GetKeepsProvisional()
	st.srv.setPoolSupport(st.pace.members > 0)
	st.limitSilence(false)
	if w.GetCheckpointMs() > 0 {
		st.s.host.CheckpointEvery(time.Duration(w.GetCheckpointMs()) * time.Millisecond)
	}
	return nil
}
