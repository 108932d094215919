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
	return frame.Group("tls", "certificates of the settlement servers",
		frame.Group("ca", "the cluster's own certificate authority",
			b.Command(frame.Leaf{
				Name: "create", Usage: "make an authority: joule-ca.pem and joule-ca-key.pem",
				Description: "Keep the key off the servers: whoever has it can join the cluster. Example: joule tls ca create",
				Flags: []cli.Flag{dir,
					&cli.StringFlag{Name: "name", Value: "Joule settlement", Usage: "`NAME` of the authority"},
					&cli.StringFlag{Name: "days", Value: "3650", Usage: "`N` days that it is valid"},
				},
				Run: createCA,
			})),
		frame.Group("cert", "the servers' certificates",
			b.Command(frame.Leaf{
				Name: "create", Usage: "make a server's certificate: SERVER.pem and SERVER-key.pem", Args: []string{"SERVER"},
				Description: "It serves the API under the names and addresses given, and Raft among the servers. " +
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
	return &cli.StringFlag{Name: "ca", Value: "joule-ca.pem", Usage: "the authority's `FILE`"}
}

func caKeyFlag() cli.Flag {
	return &cli.StringFlag{Name: "ca-key", Value: "joule-ca-key.pem", Usage: "the authority's key `FILE`, mode 0600"}
}

func certDaysFlag() cli.Flag {
	return &cli.StringFlag{Name: "days", Value: "365", Usage: "`N` days that it is valid"}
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
	return printCertificate(in, "authority", made)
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
			return frame.Invalidf("", "--ip: value %d is no IP address (got %q)", i+1, frame.Short(text))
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
