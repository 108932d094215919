package command

import (
	"cmp"
	"context"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/textfile"
	"github.com/joulecloud/joule/settlement/tlsca"
)

func (b *builder) renewCerts() *cli.Command {
	return b.command(leaf{
		name: "renew", usage: "renew the certificates of all servers while they run", run: renewCerts,
		description: "The authority's key stays on this machine. Each server keeps its key and names. Example: joule operator certs renew",
		flags: []cli.Flag{caFlag(), caKeyFlag(), certDaysFlag(),
			&cli.StringFlag{Name: "file", Usage: "renew only the certificate in this `FILE`, such as one that has expired"}},
	})
}

// renewal is what became of one server's certificate.
type renewal struct {
	Server   string    `json:"server"`
	NotAfter time.Time `json:"not_after,omitzero"`
	Error    string    `json:"error,omitempty"`
}

type certSigner func(certPEM []byte) (renewed []byte, notAfter time.Time, err error)

func renewCerts(in *invocation) error {
	validity, err := in.validity()
	if err != nil {
		return err
	}
	sign := func(cert []byte) ([]byte, time.Time, error) {
		return tlsca.Renew(cert, in.c.String("ca"), in.c.String("ca-key"), validity)
	}
	if path := in.c.String("file"); path != "" {
		notAfter, err := renewFile(path, sign)
		if err != nil {
			return Invalid(err)
		}
		return in.showRenewals([]renewal{{Server: path, NotAfter: notAfter}})
	}
	peers, err := operatorCall(in, joulev1connect.OperatorServiceClient.ListPeers, &joulev1.ListPeersRequest{})
	if err != nil {
		return err
	}
	var renewals []renewal
	failures := 0
	for _, p := range peers.Peers {
		r := renewal{Server: cmp.Or(p.Name, p.Address)}
		if notAfter, err := in.renewServer(p.Api, sign); err != nil {
			r.Error, failures = err.Error(), failures+1
		} else {
			r.NotAfter = notAfter
		}
		renewals = append(renewals, r)
	}
	if err := in.showRenewals(renewals); err != nil || failures == 0 {
		return err
	}
	return failed(exitUnavailable, "repeat the command, or renew a copy of the server's certificate with --file", "%d of %s not renewed", failures, count(len(renewals), "certificate"))
}

func renewFile(path string, sign certSigner) (notAfter time.Time, err error) {
	cert, err := textfile.Read(path)
	if err == nil {
		cert, notAfter, err = sign(cert)
	}
	if err == nil {
		err = tlsca.Replace(path, cert)
	}
	return notAfter, err
}

func (in *invocation) renewServer(url string, sign certSigner) (notAfter time.Time, err error) {
	token, err := in.token()
	if err != nil {
		return notAfter, err
	}
	server, err := client.DialOperator(url, in.c.String("ca-file"), client.WithToken(token))
	if err != nil {
		return notAfter, err
	}
	ctx, cancel := context.WithTimeout(in.c.Context, in.timeout)
	defer cancel()
	cert, err := server.GetCertificate(ctx, &joulev1.GetCertificateRequest{})
	if err == nil {
		cert.CertPem, notAfter, err = sign(cert.CertPem)
	}
	if err == nil {
		_, err = server.InstallCertificate(ctx, cert)
	}
	return notAfter, err
}

func (in *invocation) showRenewals(renewals []renewal) error {
	return in.value(map[string]any{"certificates": renewals}, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "SERVER"}, output.Column{Title: "CERTIFICATE"})
		for _, r := range renewals {
			if r.Error != "" {
				t.Row(r.Server, "NOT RENEWED: "+r.Error)
			} else {
				t.Row(r.Server, "valid until "+r.NotAfter.UTC().Format(time.DateOnly))
			}
		}
		return t.Write(w)
	})
}
