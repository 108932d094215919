package receipt

import (
	"crypto/ed25519"
	"encoding/base64"
	"errors"
	"fmt"
	"math/big"
	"slices"

	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/wire"
)

// HostSigned says how much of a lease's billed usage the host's signature in its receipt covers.
type HostSigned string

// The values of HostSigned.
const (
	SignedAll      HostSigned = "all"
	SignedPart     HostSigned = "part"     // the rest is in earlier records: of earlier epochs, or of a meter that failed later
	SignedWithheld HostSigned = "withheld" // the host signed the record together with others
	SignedNoUsage  HostSigned = "none"     // the host reported nothing
)

// Lease is what a lease's document says.
type Lease struct {
	Host        string     `json:"host"`
	WallMs      uint64     `json:"wall_ms"`
	CostNUSD    int64      `json:"cost_nusd"` // of its usage at its prices
	Charged     int64      `json:"charged"`   // in nUSD or nJ
	Currency    string     `json:"currency"`  // of Charged
	PaidNJ      int64      `json:"paid_nj"`
	FeeNJ       int64      `json:"fee_nj"`
	Undercharge bool       `json:"undercharged"` // the customer's funds or budget didn't cover the cost
	HostSigned  HostSigned `json:"host_signed"`

	HostKey ed25519.PublicKey `json:"-"`
	Record  *wire.Record      `json:"-"` // that the host signed; nil: the document has none
}

// usage is what a lease was billed for.
type usage struct{ active, standby dimension.Totals }

func checkLease(d *Document) (*Lease, error) {
	charged := d.one("charged", 2)
	l := &Lease{Host: d.Value("host"), CostNUSD: d.number("cost"), Charged: d.amount(charged[0]), Currency: charged[1],
		PaidNJ: d.number("paid"), FeeNJ: d.number("fee")}
	var billed usage
	cost := new(big.Rat).Add(readUsage(d, "usage", &billed.active), readUsage(d, "standby", &billed.standby))
	l.WallMs = billed.active[dimension.Base]
	if floor := new(big.Int).Quo(cost.Num(), cost.Denom()); floor.Cmp(big.NewInt(l.CostNUSD)) != 0 {
		return nil, fmt.Errorf("it states a cost of %d nUSD, but its usage at its prices costs %s", l.CostNUSD, floor)
	}
	if err := l.checkConversion(d); err != nil {
		return nil, err
	}
	return l, l.checkHost(d, &billed)
}

// readUsage fills totals from the lines with a key, and returns their exact cost in nUSD.
func readUsage(d *Document, key string, totals *dimension.Totals) *big.Rat {
	cost := new(big.Rat)
	var seen [dimension.Count]bool
	for _, row := range d.all(key, 3) {
		i, quantity := slices.Index(dimension.Names(), row[0]), d.integer(row[1])
		if i < 0 || seen[i] || !quantity.IsUint64() {
			d.fail("%s %s %s: the line is repeated or out of range, or needs a newer joule", key, row[0], row[1])
			continue
		}
		totals[i], seen[i] = quantity.Uint64(), true
		per := new(big.Int).SetUint64(dimension.Table[i].Unit.PerPrice)
		cost.Add(cost, new(big.Rat).SetFrac(quantity.Mul(quantity, big.NewInt(d.amount(row[2]))), per))
	}
	return cost
}

func product(a, b int64) *big.Int { return new(big.Int).Mul(big.NewInt(a), big.NewInt(b)) }

// checkConversion follows the money from the cost to the supplier's JOULE (rules M3, M4).
func (l *Lease) checkConversion(d *Document) error {
	const nano, million = 1_000_000_000, 1_000_000
	// What the JOULE were worth at least and at most, in 10⁻⁹ nUSD.
	gross, least, most := new(big.Int), new(big.Int), new(big.Int)
	var highest int64
	for _, row := range d.all("rate", 3) {
		low, high, nj := d.amount(row[0]), d.amount(row[1]), d.amount(row[2])
		gross.Add(gross, big.NewInt(nj))
		least.Add(least, product(nj, low))
		most.Add(most, product(nj, high))
		highest = max(highest, high)
	}
	most.Add(most, big.NewInt(highest)) // less than 1 nJ stays unconverted
	fee := new(big.Int).Mul(gross, big.NewInt(d.number("fee-ppm")))
	fee.Quo(fee, big.NewInt(million))
	if fee.Cmp(big.NewInt(l.FeeNJ)) != 0 || new(big.Int).Sub(gross, fee).Cmp(big.NewInt(l.PaidNJ)) != 0 {
		return fmt.Errorf("it states %d nJ for the supplier and a fee of %d, but %s nJ were converted, with a fee of %s", l.PaidNJ, l.FeeNJ, gross, fee)
	}
	switch l.Currency {
	case "USD":
		charged := product(l.Charged, nano)
		l.Undercharge = l.Charged < l.CostNUSD
		if l.Charged > l.CostNUSD {
			return fmt.Errorf("it was charged %d nUSD, but its usage costs %d", l.Charged, l.CostNUSD)
		}
		if charged.Cmp(least) < 0 || charged.Cmp(most) > 0 {
			return fmt.Errorf("%d nUSD don't buy %s nJ at its exchange rates", l.Charged, gross)
		}
	case "JOULE":
		cost := product(l.CostNUSD, nano)
		l.Undercharge = highest > 0 && cost.Cmp(most) > 0
		if gross.Cmp(big.NewInt(l.Charged)) != 0 || cost.Cmp(least) < 0 {
			return fmt.Errorf("it was charged %d nJ, which doesn't follow from a cost of %d nUSD at its exchange rates", l.Charged, l.CostNUSD)
		}
	default:
		d.fail("charged: %q is no currency", l.Currency)
	}
	return nil
}

func (d *Document) bytes(text string) []byte {
	b, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		d.fail("%.40q is no base64", text)
	}
	return b
}

// checkHost verifies the host's signature, and that no more was billed than the host reported.
func (l *Lease) checkHost(d *Document, billed *usage) error {
	l.HostKey = d.bytes(d.one("host", 2)[1])
	signed := d.one("signed", 1)
	if len(signed) == 1 {
		l.HostSigned = HostSigned(signed[0])
		if l.HostSigned == SignedWithheld || l.HostSigned == SignedNoUsage && *billed == (usage{}) {
			return nil
		}
		return errors.New("it bills usage without a record of its host")
	}
	encoded := d.bytes(signed[0])
	if len(l.HostKey) != ed25519.PublicKeySize || !wire.VerifyBatch(l.HostKey, encoded, d.bytes(signed[1])) {
		return fmt.Errorf("the signature over its usage is forged: the key of host %s didn't make it", l.Host)
	}
	var batch wire.UsageBatch
	if wire.DecodeBatch(encoded, &batch) != nil || len(batch.Records) != 1 || fmt.Sprint("lease L", batch.Records[0].Lease) != d.Name {
		return fmt.Errorf("what host %s signed is not a record of this lease", l.Host)
	}
	l.Record, l.HostSigned = &batch.Records[0], SignedAll
	r := l.Record
	reported := usage{r.Active.With(r.Extra.Active), r.Standby.With(r.Extra.Standby)}
	inPool := d.Value("pool") != ""
	for i := range dimension.Table {
		overActive, overStandby := billed.active[i] > reported.active[i], billed.standby[i] > reported.standby[i]
		switch {
		case !overActive && !overStandby:
		case uint(r.Known)&(1<<i) == 0, inPool && !overStandby, i >= dimension.Core: // of extra dimensions, the largest report counts
			l.HostSigned = SignedPart
		default:
			return fmt.Errorf("it bills %d and %d on standby of %s, but host %s signed %d and %d",
				billed.active[i], billed.standby[i], dimension.Table[i].Name, l.Host, reported.active[i], reported.standby[i])
		}
	}
	return nil
}
