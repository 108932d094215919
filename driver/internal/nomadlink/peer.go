package nomadlink

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
)

// The columns of /proc/net/tcp.
const (
	columnLocal  = 1
	columnRemote = 2
	columnState  = 3
	columnUID    = 7

	stateEstablished = "01"
)

// checkPeer refuses a connection unless root or hostd's own user has opened it. Any other user of the machine
// could otherwise act as the host's node, and read its tasks' secrets.
func checkPeer(conn net.Conn) error {
	uid, err := peerUID(conn)
	if err != nil {
		return err
	}
	if uid != 0 && uid != os.Geteuid() {
		return fmt.Errorf("it comes from user %d", uid)
	}
	return nil
}

// peerUID returns the owner of the other end of a loopback connection.
func peerUID(conn net.Conn) (int, error) {
	local, remote := procAddress(conn.RemoteAddr()), procAddress(conn.LocalAddr())
	// The kernel may skip a line while sockets come and go.
	for range 3 {
		// The main thread, which /proc/net describes, may be in a task's network.
		table, err := os.ReadFile("/proc/thread-self/net/tcp")
		if err != nil {
			return 0, err
		}
		for line := range strings.Lines(string(table)) {
			if !strings.Contains(line, local) {
				continue
			}
			row := strings.Fields(line)
			// A socket that its owner has closed is listed as root's.
			if len(row) > columnUID && row[columnLocal] == local && row[columnRemote] == remote && row[columnState] == stateEstablished {
				return strconv.Atoi(row[columnUID])
			}
		}
	}
	return 0, errors.New("its other end is not open")
}

func procAddress(addr net.Addr) string {
	tcp := addr.(*net.TCPAddr)
	return fmt.Sprintf("%08X:%04X", binary.NativeEndian.Uint32(tcp.IP.To4()), tcp.Port)
}
