package server

import (
	"context"
	"fmt"
	"net/http"

	"github.com/joulecloud/joule/internal/appcontrol"
	"github.com/joulecloud/joule/settlement/access"
	"github.com/joulecloud/joule/settlement/internal/front"
	"github.com/joulecloud/joule/settlement/ledger"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// serveNomadAPI identifies the caller of Nomad's HTTP API, and hands the request to the front.
func (s *Server) serveNomadAPI(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	r = r.Clone(ctx)
	if token := r.Header.Get("X-Nomad-Token"); token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	c, done, err := s.admitToNomad(r)
	if err != nil {
		s.refuseNomadCall(w, r, err)
		return
	}
	defer done()
	go func() { // streams would keep the server from stopping
		select {
		case <-s.followers.closing:
			cancel()
		case <-ctx.Done():
		}
	}()
	valid := func() bool { return s.resolve(c).id == c.id }
	s.cfg.NomadAPI(w, r, front.Caller{Identity: c.id, Valid: valid})
}

// admitToNomad takes a share that counts against the caller alone, since blocking queries last for minutes.
func (s *Server) admitToNomad(r *http.Request) (c caller, done func(), err error) {
	c = s.identify(r)
	if c.id.Role == access.Nobody {
		c, err = s.identifyStranger(r.Context(), c, true)
	} else {
		c = s.reidentify(r.Context(), c)
		err = c.refused
	}
	if err != nil {
		return c, nil, err
	}
	forPage := appcontrol.IsForDashboard(r.Context()) && !c.web.Link
	if c.web != (ledger.WebSession{}) && !forPage {
		return c, nil, unauthenticated("a dashboard session is no token for Nomad's API")
	}
	if forPage && c.id.Role != access.Customer && r.Method != http.MethodGet {
		return c, nil, unauthenticated("only a customer's dashboard session can change jobs")
	}
	done, err = s.limiter.start(work{key: "Nomad's API for " + c.key, exempt: c.exempt, unknown: true})
	return c, done, err
}

// refuseNomadCall answers in plain text, and with the statuses that Nomad's clients know.
func (s *Server) refuseNomadCall(w http.ResponseWriter, r *http.Request, err error) {
	w.Header().Set(front.Header, "1")
	switch reason, _ := classify(err); reason {
	case joulev1.ErrorReason_ERROR_REASON_UNAUTHENTICATED:
		http.Error(w, fmt.Sprintf("Permission denied: NOMAD_TOKEN must be your Joule token, which `joule env` prints: %v", err), http.StatusForbidden)
	case joulev1.ErrorReason_ERROR_REASON_OVERLOADED:
		http.Error(w, err.Error(), http.StatusTooManyRequests)
	default:
		http.Error(w, connectError(r.Context(), s.log, err).Error(), http.StatusServiceUnavailable)
	}
}

// setUpInNomad creates a new customer's namespace and policy. It returns what is left to do, or "".
func (s *Server) setUpInNomad(ctx context.Context, namespace string) string {
	if s.cfg.SetUpNamespace == nil {
		return ""
	}
	if err := s.cfg.SetUpNamespace(ctx, namespace); err != nil {
		return err.Error()
	}
	return ""
}
