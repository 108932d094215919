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
)

const notProven = "A receipt proves what was reported, charged and paid. It doesn't prove that the work was done, or done well."

func verifyCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "verify", Usage: "check receipts, without a network or a token", Args: []string{"FILE", "[FILE…]"},
		Description: "Checks the signatures of servers, witnesses and hosts, and recomputes every amount. " + notProven +
			" A FILE may hold several receipts, and - is standard input. The exit code is 1 if a check fails, and 2 if a file is no receipt. Example: joule verify l42.receipt --policy cluster.policy",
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

	Policy       string                 `json:"policy"`            // the file with the keys that have signed
	Login        string                 `json:"login,omitempty"`   // that has pinned it
	Cluster      string                 `json:"cluster,omitempty"` // that login's address
	KeysUntil    string                 `json:"keys_until,omitempty"`
	Undocumented []receipt.Undocumented `json:"undocumented,omitempty"`
}

type verifiedDocument struct {
	Name  string         `json:"name"`
	Seal  int64          `json:"seal"`
	Words string         `json:"summary"`
	Lease *receipt.Lease `json:"lease,omitempty"`

	Day      string `json:"day"`
	Customer string `json:"customer,omitempty"`
	Supplier string `json:"supplier,omitempty"`
	Job      string `json:"job,omitempty"`
}

func verify(in *frame.Invocation) error {
	policies, err := loadPolicies(in)
	if err != nil {
		return err
	}
	var files []verifiedFile
	for _, path := range in.Args {
		text, err := in.ReceiptArgument(path)
		if err != nil {
			return err
		}
		receipts := receipt.Split(text)
		for i, one := range receipts {
			name := path
			if len(receipts) > 1 {
				name = fmt.Sprintf("%s, part %d", path, i+1)
			}
			verified, policy, err := verifyMailed(one, policies)
			if err != nil {
				return frame.ReceiptFault(fmt.Errorf("%s: %w", name, err))
			}
			file := newVerifiedFile(path, verified, policy)
			for _, other := range files {
				if other.Log == file.Log && other.Size == file.Size && other.Root != file.Root {
					return frame.ReceiptFault(fmt.Errorf("%w: %s and %s have different roots at size %d", pinned.ErrTwoHistories, other.File, name, file.Size))
				}
			}
			files = append(files, file)
		}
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

// verifyMailed undoes what mail may have done to a receipt, if it fails as it is. The hashes tell whether a guess is right.
func verifyMailed(text []byte, policies []trustedPolicy) (*receipt.Verified, *trustedPolicy, error) {
	isGarbled := func(err error) bool { return errors.Is(err, receipt.ErrChanged) || errors.Is(err, receipt.ErrFormat) }
	verified, policy, err := verifyByAny(text, policies)
	if !isGarbled(err) {
		return verified, policy, err
	}
	guesses := receipt.Mend(text)
	for _, guess := range guesses {
		verified, policy, guessErr := verifyByAny(guess, policies)
		if !isGarbled(guessErr) {
			return verified, policy, guessErr
		}
	}
	if len(guesses) > 0 && errors.Is(err, receipt.ErrChanged) {
		err = fmt.Errorf("%w; mail may have wrapped its lines, so ask for it as an attachment", err)
	}
	return nil, nil, err
}

func newVerifiedFile(path string, v *receipt.Verified, policy *trustedPolicy) verifiedFile {
	c := v.Checkpoint
	f := verifiedFile{File: path, Log: c.Origin, Size: c.N, Root: c.Hash.String(), Servers: c.Servers, ServersKnown: c.ServersKnown, Witnesses: c.Witnesses,
		Documents: []verifiedDocument{}, Period: v.Coverage,
		Policy: policy.path, Login: policy.login, Cluster: policy.cluster, KeysUntil: policy.Until(), Undocumented: v.Undocumented}
	for _, d := range v.Documents {
		f.Documents = append(f.Documents, verifiedDocument{Name: d.Name, Seal: d.SealIndex, Words: documentWords(d), Lease: d.Lease,
			Day: d.Value("day"), Customer: d.Value("customer"), Supplier: d.Value("supplier"), Job: d.Value("task")})
	}
	return f
}

func (f *verifiedFile) lines() (lines []string) {
	signed := signedWords(f.Servers, f.ServersKnown, f.Witnesses)
	single := len(f.Documents) == 1 && f.Period == nil
	for _, d := range f.Documents {
		line := fmt.Sprintf("%s: %s; in the log at %s", strings.TrimPrefix(d.Name, "lease "), d.Words, grouped(uint64(d.Seal)))
		if single {
			lines = append(lines, line+", "+signed, d.whose())
		} else {
			lines = append(lines, line+"; "+d.whose())
		}
	}
	if !single {
		lines = append(lines, render.Count(len(f.Documents), "document")+", "+signed)
	}
	lines = append(lines, f.clusterWords())
	for _, u := range f.Undocumented {
		lines = append(lines, fmt.Sprintf("without a document in this file: %s lines that debit %s and credit %s",
			u.Reason, amountWords(u.Debited, u.Currency), amountWords(u.Credited, u.Currency)))
	}
	if f.Period != nil {
		lines = append(lines, coverageWords(f.Period))
	}
	return lines
}

// whose names a document's day, parties and job.
func (d *verifiedDocument) whose() string {
	words := "of " + d.Day
	for _, part := range [][2]string{{"customer", d.Customer}, {"job", d.Job}, {"supplier", d.Supplier}} {
		if part[1] != "" {
			words += ", " + part[0] + " " + part[1]
		}
	}
	return words
}

// clusterWords says which cluster has signed.
func (f *verifiedFile) clusterWords() string {
	words := fmt.Sprintf("log %s, by the keys in %s", f.Log, f.Policy)
	if f.Login != "" {
		words = fmt.Sprintf("log %s of the cluster at %s, by the keys that login %s has pinned", f.Log, f.Cluster, f.Login)
	}
	if f.KeysUntil != "" {
		words += "; they were replaced at " + f.KeysUntil
	}
	return words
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
