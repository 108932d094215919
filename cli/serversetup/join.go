package serversetup

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/textfile"
)

// Invitation tells a new server where to fetch its files. It has no key, so it is worthless once used.
type Invitation struct {
	Server
	URL    string `json:"url"`
	CA     string `json:"ca"`     // to trust at URL, PEM; "": the system's
	Secret string `json:"secret"` // "": it invites no server

	Gateway *GatewayInvitation `json:"gateway,omitempty"` // nil: it invites no gateway
}

// Token returns the invitation as one word.
func (i Invitation) Token() string { return textfile.FormatToken(i) }

// ParseInvitation finds a token in a text, also one that a mail program has broken into lines.
func ParseInvitation(text string) (Invitation, error) {
	i, _ := textfile.FindToken[Invitation](text)
	text = textfile.Trim(text)
	if i.Secret == "" || i.Address == "" || !strings.HasPrefix(i.URL, "https://") {
		return i, fmt.Errorf("want all that `joule server invite` printed, got %d characters that begin with %.12q", len(text), text)
	}
	return i, nil
}

// Join makes the machine the server that an invitation is for.
func (m *Machine) Join(ctx context.Context, i Invitation) error {
	m.Server = i.Server
	used := false
	err := m.setUp(ctx, func(tempDir string) (*joulev1.ServerFiles, error) {
		caFile := ""
		if i.CA != "" {
			caFile = filepath.Join(tempDir, "ca.pem")
			if err := writeNew(caFile, []byte(i.CA)); err != nil {
				return nil, err
			}
		}
		inviter, err := client.DialOperator(i.URL, caFile)
		if err != nil {
			return nil, err
		}
		files, err := inviter.AcceptServerInvitation(ctx, &joulev1.AcceptServerInvitationRequest{Secret: i.Secret})
		used = err == nil
		return files, err
	}, nil)
	if err != nil && used {
		err = fmt.Errorf("%w\nthe token is used up: `joule server invite` makes another", err)
	}
	return err
}
