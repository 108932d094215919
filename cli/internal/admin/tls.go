package admin

import (
	"io"
	"net"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/output"
)

const daysMax = 36_500

func tlsCommand(b *frame.Builder) *cli.Command {
	dir := &cli.StringFlag{Name: "dir", Value: ".", Usage: "`DIRECTORY` for the files, which are never overwritten"}
	return frame.Group("tls", "create TLS certificates for the settlement servers",
		frame.Group("ca", "manage the cluster's certificate authority (CA)",
			b.Command(frame.Leaf{
				Name: "create", Usage: "create a CA: joule-ca.pem and joule-ca-key.pem",
				Description: "Keep the key off the servers: anyone who has it can join the cluster. Example: joule tls ca create",
				Flags: []cli.Flag{dir,
					&cli.StringFlag{Name: "name", Value: "Joule settlement", Usage: "`NAME` of the CA"},
					&cli.StringFlag{Name: "days", Value: "3650", Usage: "validity, in `N` days"},
				},
				Run: createCA,
			})),
		frame.Group("cert", "manage server certificates",
			b.Command(frame.Leaf{
				Name: "create", Usage: "create a server certificate: SERVER.pem and SERVER-key.pem", Args: []string{"SERVER"},
				Description: "The certificate covers the API at the given names and addresses, and Raft between the servers. " +
					"Example: joule tls cert create s1 --dns s1.example --ip 10.0.0.1",
				Flags: []cli.Flag{dir,
					caFlag(), caKeyFlag(),
					&cli.StringSliceFlag{Name: "dns", Usage: "host `NAME` at which clients reach the server; may be repeated"},
					&cli.StringSliceFlag{Name: "ip", Usage: "IP `ADDRESS` at which clients reach the server; may be repeated"},
					certDaysFlag(),
				},
				Run: createCert,
			})))
}

func caFlag() cli.Flag {
	return &cli.StringFlag{Name: "ca", Value: "joule-ca.pem", Usage: "CA certificate `FILE`"}
}

func caKeyFlag() cli.Flag {
	return &cli.StringFlag{Name: "ca-key", Value: "joule-ca-key.pem", Usage: "CA key `FILE`, mode 0600"}
}

func certDaysFlag() cli.Flag {
	return &cli.StringFlag{Name: "days", Value: "365", Usage: "validity, in `N` days"}
}

func validity(in *frame.Invocation) (time.Duration, error) {
	days, err := frame.ParseUint("--days", in.CLI.String("days"), 1, daysMax)
	return time.Duration(days) * 24 * time.Hour, err
}

func createCA(in *frame.Invocation) error {
	validity, err := validity(in)
	if err != nil {
		return err
	}
	name, err := in.Required("name")
	if err != nil {
		return err
	}
	made, err := in.Deps.CreateCA(frame.CertificateOptions{Dir: in.CLI.String("dir"), Name: name, Validity: validity})
	if err != nil {
		return frame.Invalid(err)
	}
	return printCertificate(in, "CA", made)
}

func createCert(in *frame.Invocation) error {
	validity, err := validity(in)
	if err != nil {
		return err
	}
	o := frame.CertificateOptions{Dir: in.CLI.String("dir"), Name: in.Arg(0), Validity: validity, DNS: in.CLI.StringSlice("dns")}
	for i, text := range in.CLI.StringSlice("ip") {
		ip := net.ParseIP(text)
		if ip == nil {
			return frame.Invalidf("", "--ip: value %d is not an IP address (got %q)", i+1, frame.Short(text))
		}
		o.IPs = append(o.IPs, ip)
	}
	if o.CA, err = in.Required("ca"); err != nil {
		return err
	}
	if o.CAKey, err = in.Required("ca-key"); err != nil {
		return err
	}
	made, err := in.Deps.CreateCert(o)
	if err != nil {
		return frame.Invalid(err)
	}
	return printCertificate(in, "certificate", made)
}

func printCertificate(in *frame.Invocation, what string, c *frame.Certificate) error {
	return in.Value(c, func(w io.Writer) error {
		var f output.Fields
		f.Add(what, "%s", c.CertFile)
		f.Add("key", "%s (mode 0600)", c.KeyFile)
		f.Add("valid until", "%s", c.NotAfter.UTC().Format(time.DateOnly))
		if len(c.DNS)+len(c.IPs) > 0 {
			f.Add("names", "%s", strings.Join(append(append([]string{}, c.DNS...), c.IPs...), ", "))
		}
		return f.Write(w)
	})
}
