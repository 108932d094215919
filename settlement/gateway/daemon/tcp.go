package daemon

import (
	"fmt"
	"net"

	"github.com/joulecloud/joule/settlement/gateway"
	"github.com/joulecloud/joule/settlement/textfile"
)

// checkTCP reports every fault of a list of listen addresses for TCP services.
func (c *Config) checkTCP(key string, addrs []string) error {
	var errs []error
	for i, addr := range addrs {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			errs = append(errs, fmt.Errorf("%s[%d]: want host:port or :port, got %q", key, i, addr))
		}
	}
	if len(addrs) > 0 && len(c.Certificates) == 0 && (c.ACME == nil || c.HTTPS == "" || key == "mysql") {
		errs = append(errs, fmt.Errorf("%s: needs a certificate block; acme will do only beside https, and only for clients that send a server name", key))
	}
	return textfile.Join(errs...)
}

// serveTCP listens for users of TCP services, and returns the ports' numbers.
func (p *ports) serveTCP(key string, addrs []string, certs *certificates, serve func(net.Listener, gateway.Certificates) error) (numbers []uint32, _ error) {
	for _, addr := range addrs {
		ln, err := p.listen(key, addr, new(string))
		if err != nil {
			return nil, err
		}
		numbers = append(numbers, uint32(ln.Addr().(*net.TCPAddr).Port))
		p.serve(func() error { return serve(ln, certs.GetCertificate) })
	}
	return numbers, nil
}
