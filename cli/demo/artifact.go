package demo

import (
	"archive/tar"
	"io"
	"net"
	"net/http"
	"os"
	"time"
)

// ServeProgram serves the joule program as an archive, which Nomad unpacks for the service's
// tasks. It returns its address.
func ServeProgram(program string) (addr string, stop func(), err error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
	s := &http.Server{ReadHeaderTimeout: time.Second, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodHead {
			return
		}
		if err := archive(w, program); err != nil {
			panic(http.ErrAbortHandler) // Nomad sees that it isn't whole
		}
	})}
	go func() { _ = s.Serve(ln) }() // ends with Close
	return ln.Addr().String(), func() { _ = s.Close() }, nil
}

// ProgramURL is the URL of the archive that ServeProgram serves at addr.
func ProgramURL(addr string) string { return "http://" + addr + "/joule.tar" }

func archive(w io.Writer, program string) error {
	f, err := os.Open(program)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	t := tar.NewWriter(w)
	if err := t.WriteHeader(&tar.Header{Name: "joule", Mode: 0o755, Size: info.Size(), ModTime: info.ModTime()}); err != nil {
		return err
	}
	if _, err := io.Copy(t, f); err != nil {
		return err
	}
	return t.Close()
}
