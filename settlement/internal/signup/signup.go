// Package signup lets strangers create a customer account, once they have shown that they get mail at an
// address. It stores nothing: the link in the mail carries the request, encrypted.
package signup

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"regexp"
	"strings"
	"time"

	"connectrpc.com/connect"

	"github.com/joulecloud/joule/settlement/access"
	"github.com/joulecloud/joule/settlement/courier"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/secrets"
)

// Accounts creates customers. Its errors are the API's.
type Accounts interface {
	// CanSignUp returns why no stranger can get an account of this name now.
	CanSignUp(ctx context.Context, name string) error
	// SignUp creates the customer and its login. Repeated with the same key, it finishes what is missing.
	SignUp(ctx context.Context, key, name string) (token string, waits bool, _ error)
}

// Service is safe for concurrent use.
type Service struct {
	URL      string // of the dashboard and the API, as visitors reach them
	Key      *secrets.Key
	Courier  courier.Courier
	Accounts Accounts
	Log      *slog.Logger

	limits limits
}

// request is what a link carries.
type request struct {
	Name, Email string
	Expires     time.Time
}

const linkLifetime = 24 * time.Hour

// sealedAs is the place under which links are encrypted. No customer has this namespace.
const sealedAs = "sign up"

// validName also suits Nomad's namespaces and DNS, in which two dashes separate a service's names.
var validName = regexp.MustCompile(`^[a-z][a-z0-9]*(-[a-z0-9]+)*$`)

func invalid(format string, args ...any) error {
	return connect.NewError(connect.CodeInvalidArgument, fmt.Errorf(format, args...))
}

// Request mails the link that creates the account. from is the visitor's network address.
func (s *Service) Request(ctx context.Context, name, email, from string) error {
	name = strings.ToLower(name)
	if len(name) < 3 || len(name) > 30 || !validName.MatchString(name) {
		return invalid("name: must be 3 to 30 letters, digits and single dashes, and begin with a letter (got %.40q)", name)
	}
	if strings.HasPrefix(name, "joule") || name == "sign-up" {
		return invalid("name: %q is reserved", name)
	}
	if err := s.Courier.Check(ledger.ChannelMail, email); err != nil {
		return invalid("email: %v", err)
	}
	if !s.limits.allowTry(from, time.Now()) {
		return errTooMany
	}
	if err := s.Accounts.CanSignUp(ctx, name); err != nil {
		return err
	}
	if !s.limits.allowMail(from, email, time.Now()) {
		return errTooMany
	}

	plain, err := json.Marshal(request{Name: name, Email: email, Expires: time.Now().Add(linkLifetime)})
	if err != nil {
		return err
	}
	link := s.URL + "/sign-up?code=" + url.QueryEscape(s.Key.Seal(sealedAs, "", secrets.Secret{Value: plain}))
	text := fmt.Sprintf("Confirm your Joule account %s\n\nOpen this link within a day to create the account:\n\n%s\n\nIf you didn't ask for it, ignore this mail.", name, link)
	if err := s.Courier.Mail.SendOnce(ctx, email, text); err != nil {
		s.Log.WarnContext(ctx, "can't mail a sign-up link", "error", err)
		return connect.NewError(connect.CodeUnavailable, errors.New("the mail couldn't be sent: check the address, or try again later"))
	}
	return nil
}

var errTooMany = connect.NewError(connect.CodeResourceExhausted, errors.New("there have been too many sign-ups: try again in an hour"))

// Confirm creates the account of a link, and returns the text for `joule login`. With waits set, the text
// works once an operator has approved it.
func (s *Service) Confirm(ctx context.Context, code string) (invitation string, waits bool, _ error) {
	var r request
	opened, err := s.Key.Open(sealedAs, "", code)
	if err != nil || json.Unmarshal(opened.Value, &r) != nil || time.Now().After(r.Expires) {
		return "", false, invalid("this link is incomplete or has expired: sign up again")
	}
	key := sha256.Sum256(opened.Value)
	token, waits, err := s.Accounts.SignUp(ctx, hex.EncodeToString(key[:16]), r.Name)
	if err != nil {
		return "", false, err
	}
	s.Log.InfoContext(ctx, "a customer has signed up", "customer", r.Name, "email", r.Email)
	return access.Invitation{Server: s.URL, Token: token}.String(), waits, nil
}
