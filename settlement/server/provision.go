package server

import (
	"context"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Provisioner has this server's files; see package provision.
type Provisioner interface {
	Invite(*joulev1.InviteServerRequest) (*joulev1.InviteServerResponse, error)
	Take(secret string) *joulev1.ServerFiles
	Certificate() ([]byte, error)
	InstallCertificate(certPEM []byte) error
}

var errNoCertificate = invalid("this server has no raft_cert_file")

// InviteServer implements OperatorServiceHandler.
func (o operatorService) InviteServer(ctx context.Context, r *joulev1.InviteServerRequest) (*joulev1.InviteServerResponse, error) {
	if o.cfg.Provisioner == nil {
		return nil, errNoCertificate
	}
	out, err := o.cfg.Provisioner.Invite(r)
	if err != nil {
		return nil, invalid("%v", err)
	}
	o.log.InfoContext(ctx, "a server is invited", "by", operator(ctx))
	return out, nil
}

// AcceptServerInvitation implements OperatorServiceHandler.
func (o operatorService) AcceptServerInvitation(ctx context.Context, r *joulev1.AcceptServerInvitationRequest) (*joulev1.ServerFiles, error) {
	if o.cfg.Provisioner == nil {
		return nil, errNoCertificate
	}
	files := o.cfg.Provisioner.Take(r.Secret)
	if files == nil {
		return nil, unauthenticated("the invitation was used, is older than an hour, or its server has restarted: `joule server invite` makes another")
	}
	for _, p := range o.cfg.Cluster.Peers() {
		files.Peers = append(files.Peers, p.Address)
	}
	o.log.InfoContext(ctx, "a server's invitation is accepted", "from", callerOf(ctx).addr)
	return files, nil
}

// GetCertificate implements OperatorServiceHandler.
func (o operatorService) GetCertificate(context.Context, *joulev1.GetCertificateRequest) (*joulev1.ServerCertificate, error) {
	if o.cfg.Provisioner == nil {
		return nil, errNoCertificate
	}
	cert, err := o.cfg.Provisioner.Certificate()
	return &joulev1.ServerCertificate{CertPem: cert}, err
}

// InstallCertificate implements OperatorServiceHandler.
func (o operatorService) InstallCertificate(ctx context.Context, r *joulev1.ServerCertificate) (*joulev1.ServerCertificate, error) {
	if o.cfg.Provisioner == nil {
		return nil, errNoCertificate
	}
	if err := o.cfg.Provisioner.InstallCertificate(r.CertPem); err != nil {
		return nil, invalid("%v", err)
	}
	o.log.InfoContext(ctx, "the certificate is renewed", "by", operator(ctx))
	return r, nil
}
