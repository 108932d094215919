package access

import (
	"fmt"

	"github.com/joulecloud/joule/settlement/textfile"
)

// Invitation is the text that `joule customer invite` prints and `joule login` takes.
type Invitation struct {
	Server string `json:"server"`
	CA     string `json:"ca,omitempty"` // PEM; "": the system's
	Token  string `json:"token"`        // login replaces it at once
}

// String returns the invitation as one word.
func (i Invitation) String() string { return textfile.FormatToken(i) }

// ParseInvitation finds an invitation in a text, also one that a mail program has broken into lines.
func ParseInvitation(text string) (Invitation, error) {
	i, _ := textfile.FindToken[Invitation](text)
	if i.Server == "" || i.Token == "" {
		text = textfile.Trim(text)
		return i, fmt.Errorf("want a server's URL, or all that `joule customer invite` printed; got %d characters that begin with %.12q", len(text), text)
	}
	return i, nil
}
