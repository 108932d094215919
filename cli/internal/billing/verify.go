package billing

import (
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/internal/receipt/pinned"
	"github.com/joulecloud/joule/settlement/textfile"
)

const notProven = "A receipt proves what was reported, charged and paid. It doesn't prove that the work was done, or done well."

func verifyCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "verify", Usage: "check receipts, without a network or a token", Args: []string{"FILE", "[FILE…]"},
		Description: "Checks the signatures of servers, witnesses and hosts, and recomputes every amount. " + notProven +
			" The exit code is 1 if a check fails, and 2 if a file is no receipt. Example: joule verify l42.receipt --policy cluster.policy",
		Flags: []cli.Flag{&cli.StringFlag{Name: "policy", Usage: "the `FILE` with the keys to trust (default: those that your logins have pinned)"}},
		Run:   verify,
	})
}

// verifiedFile is the result for one file.
type verifiedFile struct {
	File         string             `json:"file"`
	Log          string             `json:"log"`
	Size         int64              `json:"size"`
	Root         string             `json:"root"`
	Servers      int                `json:"servers"`
	ServersKnown int                `json:"servers_known"`
	Witnesses    int                `json:"witnesses"`
	Documents    []verifiedDocument `json:"documents"`
	Period       *receipt.Coverage  `json:"period,omitempty"`
}

type verifiedDocument struct {
	Name  string         `json:"name"`
	Seal  int64          `json:"seal"`
	Words string         `json:"summary"`
	Lease *receipt.Lease `json:"lease,omitempty"`
}

func verify(in *frame.Invocation) error {
	policies, err := loadPolicies(in)
	if err != nil {
		return err
	}
	var files []verifiedFile
	for _, path := range in.Args {
		text, err := frame.ReadReceipt(path)
		if err != nil {
			return err
		}
		verified, err := verifyByAny(text, policies)
		if err != nil {
			return frame.ReceiptFault(fmt.Errorf("%s: %w", path, err))
		}
		file := newVerifiedFile(path, verified)
		for _, other := range files {
			if other.Log == file.Log && other.Size == file.Size && other.Root != file.Root {
				return frame.ReceiptFault(fmt.Errorf("%w: %s and %s have different roots at size %d", pinned.ErrTwoHistories, other.File, path, file.Size))
			}
		}
		files = append(files, file)
	}
	return in.Value(map[string]any{"files": files, "not_proven": notProven}, func(w io.Writer) error {
		var lines []string
		for i := range files {
			lines = append(lines, files[i].lines()...)
		}
		_, err := fmt.Fprintln(w, strings.Join(append(lines, notProven), "\n"))
		return err
	})
}

// loadPolicies reads --policy, or else the policies of the context that --context names, or of all.
func loadPolicies(in *frame.Invocation) ([]*receipt.Policy, error) {
	paths := []string{in.CLI.String("policy")}
	if !in.CLI.IsSet("policy") {
		logins, err := in.Contexts().List()
		if err != nil {
			return nil, err
		}
		paths = nil
		for _, login := range logins {
			if name := in.CLI.String("context"); name == "" || name == login.Name {
				paths = append(paths, pinned.PolicyFiles(login.ReceiptsDir())...)
			}
		}
	}
	if len(paths) == 0 {
		return nil, frame.Invalidf("`joule receipt --policy` prints one; don't take it from whoever gave you the receipt", "--policy: missing, and no login has pinned a cluster's keys")
	}
	var policies []*receipt.Policy
	for _, path := range paths {
		text, err := textfile.Read(path)
		if err != nil {
			return nil, frame.Invalid(fmt.Errorf("--policy: %w", err))
		}
		policy, err := receipt.ParsePolicy(text)
		if err != nil {
			return nil, frame.Invalid(fmt.Errorf("%s: %w", path, err))
		}
		policies = append(policies, policy)
	}
	return policies, nil
}

// verifyByAny verifies by the first policy whose servers have signed the receipt. A later policy that
// requires fewer witnesses is not tried then.
func verifyByAny(text []byte, policies []*receipt.Policy) (*receipt.Verified, error) {
	signed, err := receipt.CheckpointOf(text)
	if err != nil {
		return nil, err
	}
	chosen := policies[0]
	for _, policy := range policies {
		if _, err := policy.OpenCheckpoint(signed); !errors.Is(err, receipt.ErrUnsigned) {
			chosen = policy
			break
		}
	}
	return receipt.Verify(text, chosen)
}

func newVerifiedFile(path string, v *receipt.Verified) verifiedFile {
	c := v.Checkpoint
	f := verifiedFile{File: path, Log: c.Origin, Size: c.N, Root: c.Hash.String(), Servers: c.Servers, ServersKnown: c.ServersKnown, Witnesses: c.Witnesses,
		Documents: []verifiedDocument{}, Period: v.Coverage}
	for _, d := range v.Documents {
		f.Documents = append(f.Documents, verifiedDocument{Name: d.Name, Seal: d.SealIndex, Words: documentWords(d), Lease: d.Lease})
	}
	return f
}

func (f *verifiedFile) lines() (lines []string) {
	signed := signedWords(f.Servers, f.ServersKnown, f.Witnesses)
	for _, d := range f.Documents {
		line := fmt.Sprintf("%s: %s; in the log at %s", strings.TrimPrefix(d.Name, "lease "), d.Words, grouped(uint64(d.Seal)))
		if len(f.Documents) == 1 && f.Period == nil {
			return []string{line + ", " + signed}
		}
		lines = append(lines, line)
	}
	lines = append(lines, render.Count(len(f.Documents), "document")+", "+signed)
	if f.Period != nil {
		lines = append(lines, coverageWords(f.Period))
	}
	return lines
}

func signedWords(servers, known, witnesses int) string {
	words := fmt.Sprintf("signed by %d of %s and ", servers, render.Count(known, "server"))
	switch witnesses {
	case 0:
		return words + "no witness"
	case 1:
		return words + "1 witness"
	}
	return fmt.Sprint(words, witnesses, " witnesses")
}

func coverageWords(c *receipt.Coverage) string {
	switch {
	case c.Complete:
		return fmt.Sprintf("%s of %s is complete: its daily statements show that nothing is missing", c.Name, c.Party)
	case c.Through != "":
		return fmt.Sprintf("%s of %s is complete only through %s: a day's statement is sealed when the day is over in UTC", c.Name, c.Party, c.Through)
	}
	return fmt.Sprintf("%s of %s has no daily statement, so an omission wouldn't show: a day with activity gets one when it is over in UTC", c.Name, c.Party)
}

// documentWords sums a verified document up.
func documentWords(d receipt.Proven) string {
	switch {
	case d.Lease != nil:
		return leaseWords(d.Lease)
	case d.Kind() == "statement":
		return "its lines lead from the opening to the closing balances"
	case d.Kind() == "restore":
		return fmt.Sprintf("log %s was restored to its state of %s", d.Value("previous"), d.Value("kept-until"))
	case d.Value("cancels") != "":
		return "cancels invoice " + d.Value("cancels")
	}
	amount, currency, ok := d.Amount()
	if !ok {
		return "content not checked by this release"
	}
	return amountWords(amount, currency)
}

func amountWords(amount int64, currency string) string {
	if currency == "JOULE" {
		return render.Amount(render.Joule, amount)
	}
	return render.Amount(render.USD, amount)
}

func leaseWords(l *receipt.Lease) string {
	signature := map[receipt.HostSigned]string{
		receipt.SignedAll:      "signed by that host",
		receipt.SignedPart:     "of which that host's last record signs only a part",
		receipt.SignedWithheld: "WITHOUT that host's signature, which covers other leases too",
		receipt.SignedNoUsage:  "which reported no usage",
	}[l.HostSigned]
	words := fmt.Sprintf("%s ms on %s, %s; %s, recomputed", grouped(l.WallMs), l.Host, signature, amountWords(l.Charged, l.Currency))
	if l.Undercharge {
		words += fmt.Sprintf(" (its usage costs %s, which funds lacked)", render.Amount(render.USD, l.CostNUSD))
	}
	return words
}

// grouped writes a number with commas between thousands.
func grouped(n uint64) string {
	digits := strconv.FormatUint(n, 10)
	for at := len(digits) - 3; at > 0; at -= 3 {
		digits = digits[:at] + "," + digits[at:]
	}
	return digits
}
