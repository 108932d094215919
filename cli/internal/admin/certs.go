package admin

import (
	"cmp"
	"context"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/textfile"
	"github.com/joulecloud/joule/settlement/tlsca"
)

func renewCertsCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "renew", Usage: "renew all servers' certificates without a restart", Run: renewCerts,
		Description: "The CA key stays on this machine. Each server keeps its key and names. Example: joule operator certs renew",
		Flags: []cli.Flag{caFlag(), caKeyFlag(), certDaysFlag(),
			&cli.StringFlag{Name: "file", Usage: "renew only the certificate in this `FILE`, for example after it has expired"}},
	})
}

// renewal is what became of one server's certificate.
type renewal struct {
	Server   string    `json:"server"`
	NotAfter time.Time `json:"not_after,omitzero"`
	Error    string    `json:"error,omitempty"`
}

type certSigner func(certPEM []byte) (renewed []byte, notAfter time.Time, err error)

func renewCerts(in *frame.Invocation) error {
	validity, err := validity(in)
	if err != nil {
		return err
	}
	sign := func(cert []byte) ([]byte, time.Time, error) {
		return tlsca.Renew(cert, in.CLI.String("ca"), in.CLI.String("ca-key"), validity)
	}
	if path := in.CLI.String("file"); path != "" {
		notAfter, err := renewFile(path, sign)
		if err != nil {
			return frame.Invalid(err)
		}
		return showRenewals(in, []renewal{{Server: path, NotAfter: notAfter}})
	}
	peers, err := operatorCall(in, joulev1connect.OperatorServiceClient.ListPeers, &joulev1.ListPeersRequest{})
	if err != nil {
		return err
	}
	var renewals []renewal
	failures := 0
	for _, p := range peers.Peers {
		r := renewal{Server: cmp.Or(p.Name, p.Address)}
		if notAfter, err := renewServer(in, p.Api, sign); err != nil {
			r.Error, failures = err.Error(), failures+1
		} else {
			r.NotAfter = notAfter
		}
		renewals = append(renewals, r)
	}
	if err := showRenewals(in, renewals); err != nil || failures == 0 {
		return err
	}
	return frame.Failf(frame.ExitUnavailable, "repeat the command, or renew a copy of the server's certificate with --file", "%d of %s not renewed", failures, render.Count(len(renewals), "certificate"))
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

func renewServer(in *frame.Invocation, url string, sign certSigner) (notAfter time.Time, err error) {
	token, err := in.Token()
	if err != nil {
		return notAfter, err
	}
	server, err := client.DialOperator(url, in.CLI.String("ca-file"), client.WithToken(token))
	if err != nil {
		return notAfter, err
	}
	ctx, cancel := context.WithTimeout(in.CLI.Context, in.Timeout)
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

func showRenewals(in *frame.Invocation, renewals []renewal) error {
	return in.Value(map[string]any{"certificates": renewals}, func(w io.Writer) error {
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
