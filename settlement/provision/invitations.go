package provision

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"sync"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const (
	invitationLife = time.Hour
	invitationsMax = 32
)

// invitations hold files for whoever has their secret. They are in memory only, since the files have keys.
type invitations[Files any] struct {
	mu   sync.Mutex
	open map[[sha256.Size]byte]*Files // by their secret's hash
}

// add keeps files for an hour. url is this server's.
func (v *invitations[Files]) add(files *Files, url string) (*joulev1.InviteServerResponse, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.open) >= invitationsMax {
		return nil, fmt.Errorf("%d invitations are open here: each ends after an hour", invitationsMax)
	}
	if v.open == nil {
		v.open = map[[sha256.Size]byte]*Files{}
	}
	secret := rand.Text()
	v.open[sha256.Sum256([]byte(secret))] = files
	time.AfterFunc(invitationLife, func() { v.take(secret) })
	return &joulev1.InviteServerResponse{Secret: secret, Url: url, ExpiresUnixMs: time.Now().Add(invitationLife).UnixMilli()}, nil
}

func (v *invitations[Files]) take(secret string) *Files {
	hash := sha256.Sum256([]byte(secret))
	v.mu.Lock()
	defer v.mu.Unlock()
	defer delete(v.open, hash)
	return v.open[hash]
}
