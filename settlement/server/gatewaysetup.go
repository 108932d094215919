package server

import (
	"context"
	"crypto/sha256"
	"fmt"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/secrets"
)

// GatewayInviter keeps invitations of gateways; see package provision.
type GatewayInviter interface {
	InviteGateway(*joulev1.GatewayFiles) (*joulev1.InviteServerResponse, error)
	TakeGateway(secret string) *joulev1.GatewayFiles
}

// InviteGateway implements OperatorServiceHandler.
func (o operatorService) InviteGateway(ctx context.Context, r *joulev1.GatewayFiles) (*joulev1.InviteServerResponse, error) {
	if o.cfg.GatewayInviter == nil {
		return nil, errNoCertificate
	}
	out, err := o.cfg.GatewayInviter.InviteGateway(r)
	if err != nil {
		return nil, invalid("%v", err)
	}
	o.log.InfoContext(ctx, "a gateway is invited", "by", operator(ctx))
	return out, nil
}

// AcceptGatewayInvitation implements OperatorServiceHandler.
func (o operatorService) AcceptGatewayInvitation(ctx context.Context, r *joulev1.AcceptServerInvitationRequest) (*joulev1.GatewayFiles, error) {
	if o.cfg.GatewayInviter == nil {
		return nil, errNoCertificate
	}
	files := o.cfg.GatewayInviter.TakeGateway(r.Secret)
	if files == nil {
		return nil, unauthenticated("the invitation was used, is older than an hour, or its server has restarted: `joule gateway invite` makes another")
	}
	err := o.node.Read(ctx, func(l *ledger.Ledger) error {
		person, _ := l.PersonByToken(sha256.Sum256([]byte(files.Token))) // none while it waits for approval
		if barred := person.Barred(ledger.Time(o.now().UnixMilli())); barred != "" {
			return unauthenticated("the invited gateway's access is %s: `joule gateway invite` makes another invitation", barred)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, server := range o.cfg.Membership().GetServers() {
		if server.Url != "" {
			files.Servers = append(files.Servers, server.Url)
		}
	}
	o.log.InfoContext(ctx, "a gateway's invitation is accepted", "from", callerOf(ctx).addr)
	return files, nil
}

// ACMEStore keeps the gateways' encrypted certificates and challenges. "" stands for no entry.
type ACMEStore interface {
	ACMEEntry(ctx context.Context, name string) (sealed string, _ error)
	PutACMEEntry(ctx context.Context, name, sealed string) error
}

const (
	// acmeNamespace keeps an entry from opening as a customer's secret: no namespace has a blank.
	acmeNamespace = "gateways' acme"
	acmeBytesMax  = 24 << 10
)

// storedName checks an entry, and returns a name for it that Nomad accepts.
func (s *Server) storedName(entry *joulev1.AcmeEntry) (string, error) {
	switch {
	case s.cfg.SecretsKey == nil || s.cfg.ACME == nil:
		return "", errNoSecretsKey
	case entry.Name == "" || len(entry.Data) > acmeBytesMax:
		return "", invalid("name, data: want a name and at most %d bytes, got %.80q and %d", acmeBytesMax, entry.Name, len(entry.Data))
	}
	return fmt.Sprintf("%x", sha256.Sum256([]byte(entry.Name))), nil
}

// GetAcmeEntry implements GatewayServiceHandler.
func (s *Server) GetAcmeEntry(ctx context.Context, r *joulev1.AcmeEntry) (*joulev1.AcmeEntry, error) {
	name, err := s.storedName(r)
	if err != nil {
		return nil, err
	}
	sealed, err := s.cfg.ACME.ACMEEntry(ctx, name)
	if err != nil {
		return nil, fromNomad(err)
	}
	if sealed == "" {
		return &joulev1.AcmeEntry{Name: r.Name}, nil
	}
	secret, err := s.cfg.SecretsKey.Open(acmeNamespace, name, sealed)
	if err != nil {
		return nil, invalid("%v", err)
	}
	return &joulev1.AcmeEntry{Name: r.Name, Data: secret.Value}, nil
}

// PutAcmeEntry implements GatewayServiceHandler.
func (s *Server) PutAcmeEntry(ctx context.Context, r *joulev1.AcmeEntry) (*joulev1.AcmeEntry, error) {
	name, err := s.storedName(r)
	if err != nil {
		return nil, err
	}
	sealed := ""
	if len(r.Data) > 0 {
		sealed = s.cfg.SecretsKey.Seal(acmeNamespace, name, secrets.Secret{Value: r.Data})
	}
	if err := s.cfg.ACME.PutACMEEntry(ctx, name, sealed); err != nil {
		return nil, fromNomad(err)
	}
	return &joulev1.AcmeEntry{Name: r.Name}, nil
}
