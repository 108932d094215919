package servertorture

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/tlsca"
)

// apiAddr is where each server listens, in its own namespace.
const apiAddr = "127.0.0.1:7433"

// servers are processes of the joule binary.
type servers struct {
	lan    *lan
	binary string
	dir    string
	procs  []*devcluster.Process
}

func newServers(l *lan, binary, dir string) (*servers, error) {
	s := &servers{lan: l, binary: binary, dir: dir}
	if _, err := tlsca.CreateCA(dir, "torture", tlsca.CAValidity); err != nil {
		return nil, err
	}
	var join []string
	for i := range l.n {
		join = append(join, fmt.Sprintf("%q", l.ip(i)+":7434"))
	}
	for i := range l.n {
		made, err := tlsca.CreateCert(dir, filepath.Join(dir, tlsca.CAFile), filepath.Join(dir, tlsca.CAKeyFile),
			tlsca.CertOptions{Name: s.name(i), Validity: tlsca.CertValidity, IPs: []net.IP{net.ParseIP(l.ip(i))}})
		if err != nil {
			return nil, err
		}
		conf := fmt.Sprintf(`name = %q
data_dir = %q
listen = %q
nomad = "http://%s"
raft_addr = "%s:7434"
bootstrap_expect = %d
retry_join = [%s]
raft_ca_file = %q
raft_cert_file = %q
raft_key_file = %q
log_level = "warn"
`, s.name(i), s.data(i), apiAddr, nomadAddr, l.ip(i), l.n, strings.Join(join, ", "), filepath.Join(dir, tlsca.CAFile), made.CertFile, made.KeyFile)
		if err := os.WriteFile(s.conf(i), []byte(conf), 0o600); err != nil {
			return nil, err
		}
		s.procs = append(s.procs, devcluster.NewProcess(s.name(i), dir, l.in(i, binary, "server", "-config", s.conf(i))...))
	}
	return s, nil
}

func (s *servers) name(i int) string { return fmt.Sprint("s", i+1) }
func (s *servers) data(i int) string { return filepath.Join(s.dir, s.name(i)) }
func (s *servers) conf(i int) string { return filepath.Join(s.dir, s.name(i)+".hcl") }

// start starts a server that is down. One that ended by itself stays down, for died to report.
func (s *servers) start(i int) error {
	if s.procs[i].Running() || s.died(i) != nil {
		return nil
	}
	return s.procs[i].Start()
}

// signal and kill do nothing to a server that is down.
func (s *servers) signal(i int, sig syscall.Signal) { _ = s.procs[i].Signal(sig) }
func (s *servers) kill(i int)                       { _ = s.procs[i].Kill() }

// died reports a server that ended by itself.
func (s *servers) died(i int) error { return s.procs[i].Died() }

// endedFull reports whether a server ended by itself because its disk was full;
// it is down then.
func (s *servers) endedFull(i int) (bool, error) {
	err := s.died(i)
	if err == nil {
		return false, nil
	}
	if !strings.Contains(err.Error(), syscall.ENOSPC.Error()) {
		return false, err
	}
	s.kill(i)
	return true, nil
}

// api is a client of one server that waits for no answer longer than it says.
func (s *servers) api(i int) joulev1connect.SettlementServiceClient {
	return joulev1connect.NewSettlementServiceClient(s.http(i), "http://"+apiAddr)
}

// operator is the same for operators' calls.
func (s *servers) operator(i int) joulev1connect.OperatorServiceClient {
	return joulev1connect.NewOperatorServiceClient(s.http(i), "http://"+apiAddr)
}

func (s *servers) http(i int) *http.Client {
	return &http.Client{Timeout: 15 * time.Second, Transport: &http.Transport{DialContext: s.lan.dial(i), MaxIdleConnsPerHost: 16}}
}
