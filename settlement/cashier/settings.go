package cashier

import (
	"fmt"
	"net"
	"net/url"
	"os"
	"time"

	"github.com/joulecloud/joule/settlement/money"
	"github.com/joulecloud/joule/settlement/textfile"
)

// Settings reads the values of a configuration, and collects every fault with its key.
type Settings struct{ faults []error }

// Err returns the faults.
func (s *Settings) Err() error { return textfile.Join(s.faults...) }

// Check notes err, unless it is nil.
func (s *Settings) Check(key string, err error) {
	if err != nil {
		s.faults = append(s.faults, fmt.Errorf("%s: %w", key, err))
	}
}

// Want notes a fault unless ok.
func (s *Settings) Want(ok bool, key, want string, got any) {
	if !ok {
		s.Check(key, fmt.Errorf("want %s, got %.200q", want, fmt.Sprint(got)))
	}
}

// Duration reads a time above zero.
func (s *Settings) Duration(key, text string) time.Duration {
	d, err := time.ParseDuration(text)
	s.Want(err == nil && d > 0, key, "a time such as 30s or 1h", text)
	return d
}

// Amount reads a decimal number, in billionths.
func (s *Settings) Amount(key string, cur money.Currency, text string) int64 {
	n, err := money.Parse(cur, key, text)
	if err != nil {
		s.faults = append(s.faults, err)
	}
	return n
}

// URL reads an address that has TLS or stays on this machine. A fault shows only its scheme and host, since
// the rest may hold a key.
func (s *Settings) URL(key, text string) string {
	u, err := url.Parse(text)
	if err != nil {
		u = new(url.URL)
	}
	s.Want(u.Scheme == "https" && u.Host != "" || u.Scheme == "http" && IsLoopback(u.Hostname()), key, "https://HOST, or http:// on loopback", u.Scheme+"://"+u.Host)
	return text
}

// IsLoopback reports whether a host is this machine.
func IsLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }

// Secret reads a file that only its owner may read. It returns "" after a fault.
func (s *Settings) Secret(key, path string) string {
	if info, err := os.Stat(path); err == nil && info.Mode().Perm()&0o077 != 0 {
		s.Check(key, fmt.Errorf("%s is readable by others (mode %04o): chmod 600 it", path, info.Mode().Perm()))
		return ""
	}
	text, err := textfile.Read(path)
	secret := textfile.Trim(string(text))
	s.Check(key, err)
	s.Want(err != nil || secret != "", key, "a file that isn't empty", path)
	return secret
}
