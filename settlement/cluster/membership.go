package cluster

import (
	"net"
	"net/url"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Membership lists the servers with the URLs of their APIs. It includes those without a
// vote, so that hosts are connected by the time they get it. nil: this server hasn't joined yet.
func (a *Agent) Membership() *joulev1.Membership {
	n := a.attached()
	if n == nil {
		return nil
	}
	members := n.Store().Peers()
	if len(members) == 0 {
		return nil
	}
	out := &joulev1.Membership{SenderId: a.cfg.ID}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, m := range members {
		s := &joulev1.ServerAddress{Id: m.ID}
		if m.ID == a.cfg.ID {
			s.Url = dialable(a.cfg.API, m.Addr)
		} else if p := a.peers[m.ID]; p != nil && p.d != nil {
			s.Url = dialable(p.d.Api, p.d.Address)
		}
		out.Servers = append(out.Servers, s)
	}
	return out
}

// dialable puts the host of a server's Raft address into its API's URL, if that only says
// that it listens on every address.
func dialable(api, raftAddr string) string {
	u, err := url.Parse(api)
	if err != nil || u.Host == "" || u.Hostname() != "" && !net.ParseIP(u.Hostname()).IsUnspecified() {
		return api
	}
	host, _, _ := net.SplitHostPort(raftAddr)
	u.Host = net.JoinHostPort(host, u.Port())
	return u.String()
}
