package hosts

import (
	"crypto/ed25519"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/internal/durations"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/textfile"
)

func hostCommand(b *frame.Builder) *cli.Command {
	cmds := []*cli.Command{
		invitationCommand(b),
		b.Command(frame.Leaf{
			Name: "enroll", Usage: "enroll a host for a supplier", Args: []string{"NAME"}, Changing: true,
			Description: "Example: joule host enroll dc-1 --supplier west-dc --class datacenter --public-key @dc-1.pub",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "supplier", Usage: "`NAME` of the supplier who owns it (required)"},
				&cli.StringFlag{Name: "class", Usage: "`CLASS` of the host: crowd or datacenter (required)"},
				&cli.StringFlag{Name: "public-key", Usage: "the host's Ed25519 public `KEY` in hex or base64, or @FILE with it; joule host key prints it (required)"},
			},
			NotFound: "`joule supplier list` lists the suppliers; joule supplier create NAME makes one",
			Run:      enrollHost,
		}),
		b.Command(frame.Leaf{
			Name: "retire", Usage: "retire a host permanently", Args: []string{"NAME"}, Changing: true,
			Description: "The host gets no new leases. Once its open leases close, it needs no stake. Its name can't be reused. " +
				"Example: joule host retire dc-1 --yes",
			Flags: []cli.Flag{frame.YesFlag("confirm retiring the host (required)")}, NotFound: frame.HintHosts, Run: retireHost,
		}),
		b.Command(frame.Leaf{
			Name: "drain", Usage: "move a host's work to other hosts before you stop it", Args: []string{"NAME"},
			Description: "Pool slots move to their standbys first, and nobody is fined. Batch tasks that are still running at the deadline restart elsewhere. Example: joule host drain dc-1 --deadline 30m",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "deadline", Value: "1h", Usage: "`TIME` after which the remaining tasks are stopped"},
				&cli.BoolFlag{Name: "cancel", Usage: "cancel the drain, so that the host takes work again"},
			},
			NotFound: frame.HintHosts, Run: drainHost,
		}),
		b.Command(frame.Leaf{Name: "list", Usage: "list hosts, their offers and when they were last seen", Run: listHosts}),
	}
	cmds = append(cmds, locationCommands(b)...)
	if b.Deps.PublicKey != nil {
		cmds = append(cmds, b.Command(frame.Leaf{
			Name: "key", Usage: "print this host's public key, creating the key if needed",
			Description: "Example: joule host key --config /etc/joule/hostd.hcl",
			Flags:       []cli.Flag{&cli.StringFlag{Name: "config", Usage: "hostd's configuration `FILE` (required)"}},
			Run:         hostKey,
		}))
	}
	return frame.Group("host", "suppliers' machines", cmds...)
}

func enrollHost(in *frame.Invocation) error {
	supplier, err := in.Required("supplier")
	if err != nil {
		return err
	}
	class, err := in.Required("class")
	if err != nil {
		return err
	}
	if class != "crowd" && class != "datacenter" {
		return frame.Invalidf("", "--class: must be crowd or datacenter (got %q)", frame.Short(class))
	}
	text, err := in.Required("public-key")
	if err != nil {
		return err
	}
	key, err := publicKey(text)
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.EnrollHost, &joulev1.EnrollHostRequest{
		Key: in.IdempotencyKey(), Name: in.Arg(0), Supplier: supplier, Class: class, PublicKey: key})
	if err != nil {
		return err
	}
	return in.Done(resp, 0, "host %s enrolled: id %d, class %s, supplier %s", in.Arg(0), resp.GetHostId(), class, supplier)
}

func retireHost(in *frame.Invocation) error {
	if err := in.Confirmed("retiring host %s", in.Arg(0)); err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.RetireHost, &joulev1.RetireHostRequest{Key: in.IdempotencyKey(), Host: in.Arg(0)})
	if err != nil {
		return err
	}
	return in.Done(resp, 0, "host %s retired: %s to end; stake %s, required %s", in.Arg(0), render.Count(uint64(resp.GetOpenLeases()), "open lease"),
		render.Amount(render.Joule, resp.GetStake().GetBondedNj()), render.Amount(render.Joule, resp.GetStake().GetRequiredNj()))
}

func drainHost(in *frame.Invocation) error {
	text := in.CLI.String("deadline")
	deadline, err := durations.Parse(text)
	if err != nil || deadline < time.Second {
		return frame.Invalidf("", "--deadline: must be a duration of at least 1s, such as 30m (got %q)", frame.Short(text))
	}
	cancel := in.CLI.Bool("cancel")
	resp, err := frame.Call(in, frame.Client.DrainHost, &joulev1.DrainHostRequest{Host: in.Arg(0), DeadlineMs: deadline.Milliseconds(), Cancel: cancel})
	switch {
	case err != nil:
		return err
	case cancel:
		return in.Done(resp, 0, "host %s takes work again", in.Arg(0))
	case resp.GetOpenLeases() == 0:
		return in.Done(resp, 0, "host %s is drained and gets no new work; --cancel undoes this", in.Arg(0))
	}
	return in.Done(resp, 0, "host %s gets no new work, and its tasks move away within %s: %s now",
		in.Arg(0), text, render.Count(uint64(resp.GetOpenLeases()), "open lease"))
}

// publicKey reads an Ed25519 public key in hex or base64, or from @file.
func publicKey(text string) ([]byte, error) {
	source := text
	if path, found := strings.CutPrefix(text, "@"); found {
		raw, err := textfile.Read(path)
		if err != nil {
			return nil, frame.Invalid(fmt.Errorf("--public-key: %w", err))
		}
		source = textfile.Trim(string(raw))
	}
	if key, err := hex.DecodeString(source); err == nil && len(key) == ed25519.PublicKeySize {
		return key, nil
	}
	unpadded := strings.TrimRight(source, "=")
	for _, enc := range []*base64.Encoding{base64.RawStdEncoding, base64.RawURLEncoding} {
		if key, err := enc.DecodeString(unpadded); err == nil && len(key) == ed25519.PublicKeySize {
			return key, nil
		}
	}
	return nil, frame.Invalidf("joule host key --config FILE prints a host's public key",
		"--public-key: must be 32 bytes in hex or base64, or @FILE with them (got %q)", frame.Short(source))
}

// keyShown is the JSON of host key.
type keyShown struct {
	PublicKey string `json:"public_key"` // hex
}

func hostKey(in *frame.Invocation) error {
	config, err := in.Required("config")
	if err != nil {
		return err
	}
	key, err := in.Deps.PublicKey(config)
	if err != nil {
		return err
	}
	text := hex.EncodeToString(key)
	return in.Value(keyShown{text}, func(w io.Writer) error {
		_, err := fmt.Fprintln(w, text)
		return err
	})
}

// hosts gets every page of hosts.
func hosts(in *frame.Invocation) (*joulev1.ListHostsResponse, error) {
	all, req := &joulev1.ListHostsResponse{}, &joulev1.ListHostsRequest{}
	for {
		resp, err := frame.Call(in, frame.Client.ListHosts, req)
		if err != nil {
			return nil, err
		}
		all.Hosts = append(all.Hosts, resp.GetHosts()...)
		if !resp.GetMore() || len(resp.GetHosts()) == 0 {
			return all, nil
		}
		req.AfterId = resp.GetHosts()[len(resp.GetHosts())-1].GetId()
	}
}

func listHosts(in *frame.Invocation) error {
	resp, err := hosts(in)
	if err != nil {
		return err
	}
	return in.Result(resp, 0, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "HOST"}, output.Column{Title: "SUPPLIER"}, output.Column{Title: "CLASS"},
			output.Column{Title: "SESSION"}, output.Column{Title: "LAST SEEN"}, output.Column{Title: "HEARTBEAT", Align: output.Right},
			output.Column{Title: "OPEN LEASES", Align: output.Right}, output.Column{Title: "OFFER USD/H"}, output.Column{Title: "NEW LEASES"})
		for _, h := range resp.GetHosts() {
			session, offer, more := "no", "none", "yes"
			if h.GetConnected() {
				session = "yes"
			}
			if h.GetOffer() != nil {
				offer = render.Prices(h.GetOffer()) + gpuPricesText(h.GetGpuPrices())
				if n := h.GetStandbyPercent(); n > 0 {
					offer += fmt.Sprintf(", on standby %d%% of it", n)
				}
			}
			if why := h.GetRefused(); why != "" {
				more = "no: " + why
			}
			age := "-"
			if h.HeardAgoMs != nil {
				age = fmt.Sprintf("%.1f s ago", float64(h.GetHeardAgoMs())/1000)
			}
			t.Row(h.GetName(), h.GetSupplier(), h.GetClass(), session, render.Moment(h.GetLastHeardMs()), age,
				fmt.Sprint(h.GetOpenLeases()), offer, more)
		}
		return t.Write(w)
	})
}

func hostNamed(in *frame.Invocation, name string) (*joulev1.Host, error) {
	all, err := hosts(in)
	if err != nil {
		return nil, err
	}
	for _, h := range all.GetHosts() {
		if h.GetName() == name {
			return h, nil
		}
	}
	return nil, frame.Failf(frame.ExitNotFound, frame.HintHosts, "no host %q", name)
}
