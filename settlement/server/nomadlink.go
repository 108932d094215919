package server

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/frames"
	"github.com/joulecloud/joule/settlement/internal/hostfront"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

const switchingProtocols = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: " + frames.NomadLinkProtocol + "\r\n\r\n"

// serveNomadLink authenticates a connection of a host's Nomad client, and hands it to the front.
func (s *sessionServer) serveNomadLink(w http.ResponseWriter, r *http.Request) {
	hostd, err := netip.ParseAddrPort(r.Header.Get(frames.NomadLinkHeader))
	if err != nil || !hostd.Addr().IsLoopback() || r.Header.Get("Upgrade") != frames.NomadLinkProtocol {
		http.Error(w, "want an upgrade to "+frames.NomadLinkProtocol+", and a loopback address in "+frames.NomadLinkHeader, http.StatusBadRequest)
		return
	}
	conn, _, err := http.NewResponseController(w).Hijack() // nothing is buffered, since hostd waits for the response
	if err != nil {
		http.Error(w, "want HTTP/1.1", http.StatusHTTPVersionNotSupported)
		return
	}
	defer func() { _ = conn.Close() }()
	st := &frameStream{conn: conn, frames: frames.New(conn), limit: greetingBytesMax}
	st.extendDeadline()
	if _, err := io.WriteString(conn, switchingProtocols); err != nil {
		return
	}
	ctx, name := context.WithoutCancel(r.Context()), ""
	link, err := s.openNomadLink(ctx, st, hostd, &name)
	if err != nil {
		if _, known := classify(err); known {
			s.away.note(ctx, s.log, time.Now(), name, reasonOf(err), err)
			_ = st.Send(&joulev1.SessionDown{Message: &joulev1.SessionDown_Refusal{Refusal: apiError(err)}}) // the host may be gone
		}
		return
	}
	defer link.Close()
	if err := st.Send(&joulev1.SessionDown{Message: &joulev1.SessionDown_Welcome{Welcome: &joulev1.Welcome{Server: s.cfg.Name}}}); err != nil {
		return
	}
	_ = conn.SetDeadline(time.Time{}) // a closed connection fails at its next use
	err = link.Serve(conn)
	s.log.Info("host's Nomad client disconnected", "host", name, "cause", err)
}

// openNomadLink sets name to what the host calls itself.
func (s *sessionServer) openNomadLink(ctx context.Context, st *frameStream, hostd netip.AddrPort, name *string) (*hostfront.Link, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	leave := s.greeting.Enter(st.conn.RemoteAddr().String(), cancel)
	host, _, err := s.handshake(ctx, st, name)
	leave()
	if err != nil {
		return nil, err
	}
	link, err := s.cfg.HostFront.Open(ctx, host.Name, hostd)
	if errors.Is(err, hostfront.ErrRetired) {
		return nil, refuse(joulev1.ErrorReason_ERROR_REASON_CLOSED, "host %q is retired", host.Name)
	}
	if err != nil {
		return nil, refuse(joulev1.ErrorReason_ERROR_REASON_UNAVAILABLE, "no link to Nomad: %v", err)
	}
	return link, nil
}

// chooseNomadRoute offers the link to a host that supports it, provided that this server reaches Nomad's RPC
// port. Such a host gets neither Nomad's addresses nor its certificate.
func (s *Server) chooseNomadRoute(ctx context.Context, direct *joulev1.NomadClient, canLink bool) (*joulev1.NomadClient, error) {
	if canLink && s.cfg.HostFront != nil {
		err := s.cfg.HostFront.Check(ctx)
		if err == nil {
			return &joulev1.NomadClient{Link: true, Region: direct.Region, Datacenter: direct.Datacenter, Acls: direct.Acls}, nil
		}
		if s.cfg.NoDirectHosts {
			return nil, refuse(joulev1.ErrorReason_ERROR_REASON_UNAVAILABLE, "no link to Nomad: %v", err)
		}
		s.log.Warn("a host is told to connect to Nomad directly, because this server can't carry its connection", "error", err)
	}
	if s.cfg.NoDirectHosts {
		return nil, refuse(joulev1.ErrorReason_ERROR_REASON_CLOSED, "hosts may not connect to this cluster's Nomad directly: upgrade the package joule-host, and run `joule join` again")
	}
	return direct, nil
}

// checkConstraints refuses a task whose job rules the host out by the ledger's facts. Nomad has judged the
// node's attributes, which a directly connected host can forge.
func (s *Server) checkConstraints(ctx context.Context, host *ledger.Host, task *nomad.Task) error {
	if len(task.Constraints) == 0 {
		return nil
	}
	var facts map[string]string
	err := s.node.Read(ctx, func(l *ledger.Ledger) error {
		facts = hostfront.LedgerAttributes(l, *host)
		return nil
	})
	if err != nil {
		return err
	}
	if unmet := task.UnmetConstraint(facts); unmet != "" {
		return refuse(joulev1.ErrorReason_ERROR_REASON_WRONG_NODE, "according to the ledger, host %q doesn't meet the job's constraint %s", host.Name, unmet)
	}
	return nil
}

// closeNow closes a connection without TLS's closing message, which could block.
func closeNow(conn net.Conn) {
	if secure, ok := conn.(interface{ NetConn() net.Conn }); ok {
		conn = secure.NetConn()
	}
	_ = conn.Close()
}
