package hostd

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/joulecloud/joule/driver/hostcall"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/statefile"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const (
	// pauseDrainFile names a drain that hostd may have asked for, and still has to end.
	pauseDrainFile = "pause-drain.json"
	// pauseDrainFor is how long a pause keeps the node drained. By then Nomad knows that the driver
	// is unhealthy, which keeps tasks away and takes no server to undo.
	pauseDrainFor = time.Minute
	drainCallWait = 4 * time.Second
	drainRetryMax = 15 * time.Second
)

// pauseDrain has the servers drain this host's node at the beginning of each pause.
type pauseDrain struct {
	file string
	call func(id string, end bool) error

	id    string    // of the drain that is still to be ended; "": none
	began time.Time // when the servers took this pause's drain; zero: they haven't
}

// reconcile makes the call that is due, if any.
func (p *pauseDrain) reconcile(paused bool, now time.Time) (err error) {
	if !paused {
		p.began = time.Time{}
	}
	switch {
	case paused && p.began.IsZero():
		if p.id == "" {
			p.id = rand.Text()
		}
		// Without the file, a restart could leave the node drained for good.
		if err = statefile.Write(p.file, p.id); err != nil {
			return err
		}
		if err = p.call(p.id, false); err == nil {
			p.began = now
		}
	case p.id != "" && (!paused || now.Sub(p.began) >= pauseDrainFor):
		if err = p.call(p.id, true); err == nil {
			p.id, err = "", os.RemoveAll(p.file)
		}
	}
	return err
}

func newPauseDrain(dataDir string, call func(id string, end bool) error) *pauseDrain {
	p := &pauseDrain{file: filepath.Join(dataDir, pauseDrainFile), call: call}
	if id, err := statefile.Read[string](p.file); err == nil {
		p.id = *id
	}
	return p
}

// drainForPauses runs a pauseDrain until hostd ends.
func (d *daemon) drainForPauses(key ed25519.PrivateKey) {
	callers := map[string]*hostcall.Caller{} // by URL
	p := newPauseDrain(d.cfg.DataDir, func(id string, end bool) error {
		err := errors.New("no settlement server is connected")
		for _, s := range d.sessions.Status() {
			if err == nil || !s.Connected {
				continue
			}
			if callers[s.URL] == nil {
				callers[s.URL] = &hostcall.Caller{Host: d.cfg.Host, Key: key, Servers: []string{s.URL}, CAFile: d.cfg.CAFile}
			}
			err = vacateHost(d.ctx, callers[s.URL], id, end)
		}
		return err
	})
	for wait := ownerEvery; machine.Sleep(d.ctx, wait); {
		err := p.reconcile(d.pauseState().Paused, time.Now())
		if err != nil && wait == ownerEvery {
			d.log.Warn("the servers can't be told of the owner's pause or its end, will try again", "error", err)
		}
		wait = min(2*wait, drainRetryMax)
		if err == nil {
			wait = ownerEvery
		}
	}
}

func vacateHost(ctx context.Context, c *hostcall.Caller, id string, end bool) error {
	ctx, cancel := context.WithTimeout(ctx, drainCallWait)
	defer cancel()
	_, err := hostcall.Call(ctx, c, hostcall.API.VacateHost, &joulev1.VacateHostRequest{Auth: c.Auth("VacateHost", fmt.Sprintf("%s %t", id, end)), Id: id, End: end})
	return err
}
