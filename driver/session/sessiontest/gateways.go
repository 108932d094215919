package sessiontest

import joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"

// Gateways sets the list of gateways, and sends it on all open and future sessions.
func (s *Server) Gateways(all ...*joulev1.Gateway) {
	s.mu.Lock()
	s.gateways = &joulev1.Gateways{Gateways: all}
	s.mu.Unlock()
	for _, st := range s.open() {
		_ = s.sendGateways(st, true) // a session that is ending has a successor, which is told
	}
}

func (s *Server) sendGateways(st *stream, resend bool) error {
	s.mu.Lock()
	all := s.gateways
	due := all != nil && (resend || !st.told)
	st.told = st.told || due
	s.mu.Unlock()
	if !due {
		return nil
	}
	return st.send(&joulev1.SessionDown{Message: &joulev1.SessionDown_Gateways{Gateways: all}})
}
