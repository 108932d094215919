package session

import (
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// heartbeatIntervals are the intervals at which a server wants heartbeats.
type heartbeatIntervals struct {
	idle    time.Duration // for a host without pool members
	members time.Duration // for a host with some; 0: the server doesn't support pools
}

func (p heartbeatIntervals) of(members bool) time.Duration {
	if members {
		return p.members
	}
	return p.idle
}

// Bounds on what a server may ask for.
const (
	heartbeatDefault = time.Second
	heartbeatMin     = 10 * time.Millisecond
	heartbeatMax     = time.Minute
)

func intervalsOf(w *joulev1.Welcome) heartbeatIntervals {
	p := heartbeatIntervals{idle: heartbeatDefault}
	if ms := w.GetHeartbeatMs(); ms > 0 {
		p.idle = clampInterval(ms)
	}
	if ms := w.GetMemberHeartbeatMs(); ms > 0 {
		p.members = min(clampInterval(ms), p.idle)
	}
	return p
}

func clampInterval(ms int64) time.Duration {
	return max(time.Duration(min(ms, heartbeatMax.Milliseconds()))*time.Millisecond, heartbeatMin)
}

func (srv *server) setPoolSupport(yes bool) {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	srv.say = hasNone
	if yes {
		srv.say = hasOne
	}
}
