package market

import (
	"cmp"
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Quote is what one allocation of a group would cost on a host. Amounts are nUSD an hour.
type Quote struct {
	Node    *nomad.Node
	Room    int // for so many allocations
	Speed   float64
	Cost    float64
	Demoted string // why it ranks last; "": it doesn't

	*Details // nil in a ranking for placement

	hostID    ledger.HostID
	convicted bool // it ranks even after other demoted hosts
}

// tier orders quotes before their costs do.
func (q *Quote) tier() int {
	switch {
	case q.convicted:
		return 2
	case q.Demoted != "":
		return 1
	}
	return 0
}

// Details explain a quote.
type Details struct {
	Host     ledger.Host
	Supplier string
	Record   ledger.HostRecord
	Location ledger.Location
	Fit      nomad.Fit

	Terms      Terms
	CardPrices []float64 // of each task
	Standby    float64   // the price on standby; that of the terms for a task without a pool
	Pace       float64   // the share of the wanted CPU that the host lets the task use
	Penalty    float64
	Unproved   bool // the node offers more than the challenges have shown

	HasImage    bool
	Wait        time.Duration // for the image
	GPUCompared bool          // Speed is its card's

	misplaced bool
}

// reset clears the details, but keeps the memory of their lists.
func (d *Details) reset() {
	*d = Details{Fit: nomad.Fit{Tasks: d.Fit.Tasks[:0]}, CardPrices: d.CardPrices[:0]}
}

// Measured reports whether the host's speed is known.
func (q *Quote) Measured() bool { return q.Record.MeasuredAt != 0 }

// Why hosts are ruled out, completing "3 hosts …".
const (
	whyOffline     = "offline"
	whyQuarantined = "in quarantine"
	whySuspended   = "of a suspended supplier"
	whyNoLease     = "without prices or stake"
	whyUnproved    = "that haven't proved so much memory"
	whyAboveCap    = "more expensive than the job's price cap"
)

// Ranking has the hosts on which a group can run, best first.
type Ranking struct {
	Quotes    []*Quote
	RuledOut  map[string]int // how many hosts, by the reason
	Refused   []string       // the hosts that have room, but would get no lease
	AboveCap  []string       // the hosts that only the job's price cap rules out
	Misplaced []string       // the hosts outside the job's location
}

// Ledger is this server's replica.
type Ledger interface {
	ReadHere(fn func(*ledger.Ledger)) error
}

// Ranker ranks hosts. It is safe for concurrent use.
type Ranker struct {
	Rules
	Ledger Ledger
	Online func(ledger.HostID) bool
	// FailedFor reports whether a customer's task lately failed to start because of the host. It may be nil.
	FailedFor func(namespace, host string) bool
	// Suspects reports whether a customer's program keeps failing on the host, and should be tried elsewhere. It may be nil.
	Suspects func(namespace, program, host string) bool
	// Warm may be nil.
	Warm *WarmImages
}

// hostsPerRead bounds the work under one hold of the ledger's lock.
const hostsPerRead = 64

// Rank ranks the nodes that have room for a group of the customer with this namespace.
func (r *Ranker) Rank(need *nomad.Need, nodes []*nomad.Node, namespace string) (*Ranking, error) {
	return r.rank(need, nodes, namespace, rankOptions{keepDetails: true})
}

// rankForPlacement is Rank without the quotes' details, which are most of a ranking's memory.
func (r *Ranker) rankForPlacement(g *groupState, nodes []*nomad.Node) (*Ranking, error) {
	return r.rank(g.need, nodes, g.job.Namespace, rankOptions{})
}

type rankOptions struct {
	keepDetails  bool
	assumedSpeed float64 // of unmeasured hosts; 0: it follows from the ranked ones
	ignoreLeases bool    // the nodes are emptied, so their open leases take no memory or stake
}

func (r *Ranker) rank(need *nomad.Need, nodes []*nomad.Node, namespace string, options rankOptions) (*Ranking, error) {
	ranking := &Ranking{RuledOut: map[string]int{}, Quotes: make([]*Quote, 0, len(nodes))}
	var details []Details
	var speeds gpuSpeeds
	if r.RankGPUSpeed && need.WantsGPUs() {
		speeds = gpuSpeedsOf(nodes)
	}
	now := time.Now()
	for chunk := range slices.Chunk(nodes, hostsPerRead) {
		if options.keepDetails || details == nil {
			details = make([]Details, len(chunk))
		}
		fitting := ranking.fit(need, chunk, details)
		err := r.Ledger.ReadHere(func(l *ledger.Ledger) {
			for i := range fitting {
				q := &fitting[i]
				whyNot := r.quote(l, need, q, options.ignoreLeases)
				if whyNot == "" {
					q.weighGPUs(speeds)
					r.weighWishes(q, need, namespace, now)
				}
				ranking.add(q, whyNot)
				if options.keepDetails {
					supplier, _ := l.SupplierByID(q.Host.Supplier)
					q.Supplier = supplier.Name
				} else {
					q.Details = nil
				}
			}
		})
		if err != nil {
			return nil, err
		}
	}
	assumed := options.assumedSpeed
	if assumed == 0 {
		assumed = assumedSpeed(ranking.Quotes, func(q *Quote) float64 { return q.Speed })
	}
	for _, q := range ranking.Quotes {
		q.Speed = cmp.Or(q.Speed, assumed)
		q.Cost /= q.Speed
		if r.FailedFor != nil && r.FailedFor(namespace, q.Node.Host) {
			q.Demoted = "one of your tasks failed there lately, and worked elsewhere"
		}
		if r.Suspects != nil && need.Program != "" && r.Suspects(namespace, need.Program, q.Node.Host) {
			q.Demoted = "this program has failed there lately"
		}
	}
	slices.SortFunc(ranking.Quotes, compareQuotes)
	return ranking, nil
}

// fit starts a quote for each node on which the group fits, and counts the other nodes as ruled out.
// The quotes overwrite details, which has an element for each node.
func (r *Ranking) fit(need *nomad.Need, nodes []*nomad.Node, details []Details) []Quote {
	quotes := make([]Quote, 0, len(nodes))
	for i, node := range nodes {
		d := &details[i]
		d.reset()
		whyNot := need.FitOn(node, &d.Fit)
		if whyNot != "" {
			r.RuledOut[whyNot]++
			continue
		}
		quotes = append(quotes, Quote{Node: node, Room: d.Fit.Room, Details: d})
	}
	return quotes
}

func (r *Ranking) add(q *Quote, whyNot string) {
	if whyNot == "" {
		r.Quotes = append(r.Quotes, q)
		return
	}
	r.RuledOut[whyNot]++
	r.Refused = append(r.Refused, q.Node.Host)
	if q.misplaced {
		r.Misplaced = append(r.Misplaced, q.Host.Name)
	}
	if whyNot == whyAboveCap {
		r.AboveCap = append(r.AboveCap, q.Host.Name)
	}
}

func compareQuotes(a, b *Quote) int {
	if order := cmp.Compare(a.tier(), b.tier()); order != 0 {
		return order
	}
	if order := cmp.Compare(a.Cost, b.Cost); order != 0 {
		return order
	}
	return cmp.Compare(a.hostID, b.hostID)
}

// quote fills in what the ledger knows, or returns why the host would get no lease.
func (r *Ranker) quote(l *ledger.Ledger, need *nomad.Need, q *Quote, ignoreLeases bool) (whyNot string) {
	q.Host, _ = l.Host(q.Node.Host)
	q.hostID = q.Host.ID
	q.Record, _ = l.HostRecord(q.Host.ID)
	maxMilliCores, maxMemoryMiB := r.Cap(&q.Record)
	var lease ledger.Resources
	for _, task := range q.Fit.Tasks {
		lease.MilliCores += uint32(min(q.Node.Total.MilliCores, int64(maxMilliCores)))
		lease.MemoryMiB += uint32(task.MemoryMiB)
		lease.GPUs += uint32(len(task.Cards))
	}
	switch {
	case q.Record.Quarantine == ledger.Quarantined:
		return whyQuarantined
	case l.Suspended(q.Host.Supplier):
		return whySuspended
	case !q.Host.HasOffer || q.Host.Retired || !ignoreLeases && !l.StakeCovers(&q.Host, lease):
		return whyNoLease
	case !r.Online(q.Host.ID):
		return whyOffline
	case !ignoreLeases && q.Host.OpenMemoryMiB+uint64(lease.MemoryMiB) > uint64(maxMemoryMiB):
		return whyUnproved
	}
	q.Location = l.Location(q.Host.ID)
	if whyNot := Misplaced(need.Location, &q.Location); whyNot != "" {
		q.misplaced = true
		return whyNot
	}
	if whyNot := q.price(l, need.Cap); whyNot != "" {
		return whyNot
	}
	q.Penalty, q.Unproved = r.penalty(q.Node, &q.Record, l.Now())
	if q.Record.Quarantine == ledger.OnTrial {
		q.Demoted = "it is on trial after a quarantine"
	}
	if l.Now() < l.ConvictedUntil(q.Host.Supplier) {
		q.Demoted, q.convicted = "its supplier was fined for wrong results", true
	}
	q.reckon(need)
	return ""
}

// price adds up the tasks' prices, or returns which limit of the job they exceed.
func (q *Quote) price(l *ledger.Ledger, limit nomad.PriceCap) (whyNot string) {
	for _, task := range q.Fit.Tasks {
		prices := q.Host.Offer.With(q.Host.ExtraOffer)
		prices[dimension.GPU] = 0
		for _, model := range task.Cards {
			prices[dimension.GPU] = max(prices[dimension.GPU], int64(l.CardPrice(q.Host.ID, model)))
		}
		hasMaxPrices := task.MaxPrices != dimension.Prices{}
		for i, most := range task.MaxPrices {
			limited := most > 0 || i >= dimension.Core && hasMaxPrices
			if limited && prices[i] > most {
				return "more expensive than max_price." + dimension.Table[i].Name
			}
		}
		cards := cardsPrice(l, q.Host.ID, task.Cards)
		q.CardPrices = append(q.CardPrices, cards)
		terms := termsOf(prices, task.Demand, cards)
		for i, term := range terms {
			q.Terms[i] += term
		}
		standby, capped := terms.Sum(), 0.0
		if task.Pooled {
			standby *= float64(q.Host.StandbyPercent) / 100
			capped = standby
		}
		q.Standby += standby
		if !limit.Allows(terms.Sum(), capped) {
			return whyAboveCap
		}
	}
	return ""
}

// assumedSpeed returns the speed of hosts that weren't measured. For those, speed returns 0.
func assumedSpeed[T any](hosts []T, speed func(T) float64) float64 {
	var speeds []float64
	for _, host := range hosts {
		if speed(host) > 0 {
			speeds = append(speeds, speed(host))
		}
	}
	if len(speeds) == 0 {
		return 1
	}
	return unmeasuredShare * Median(speeds)
}

// Median sorts values, and returns the upper one of the middle two; 0 if there are none.
func Median(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	slices.Sort(values)
	return values[len(values)/2]
}

// reckon sets the cost of an hour's work at speed 1, and the host's speed if that is known.
func (q *Quote) reckon(need *nomad.Need) {
	var reserved, wanted float64
	gpus := 0
	for _, task := range q.Fit.Tasks {
		reserved += task.Demand.Reserved
		wanted += task.Demand.Cores
		gpus += len(task.Cards)
	}
	switch {
	case gpus > 0:
		q.Speed = 1 // see weighGPUs
	case q.Measured():
		q.Speed = speedOf(&q.Record)
	}
	q.Pace = 1
	if q.Node.Throttles {
		q.Pace = reserved / wanted
	}
	active := q.Terms.Sum() - q.Terms[dimension.CPU]*(1-q.Pace)
	mean := (float64(need.Active)*active + float64(need.Standby)*q.Standby) / float64(need.Active+need.Standby)
	q.Cost = max(mean, 1) / q.Pace * q.Penalty // a free host is ranked by the other terms
}

// capFactor is how far prices may rise above a quote before the default cap stops them.
const capFactor = 2

// DefaultCap returns the price cap for a group that has none. It allows twice the price of the hosts that
// the group would get, or of the median host if that is more, so that a replacement finds room.
func (r *Ranking) DefaultCap(need *nomad.Need) nomad.PriceCap {
	var prices, standbyPrices []float64
	for _, q := range r.Quotes {
		prices = append(prices, q.Terms.Sum())
		standbyPrices = append(standbyPrices, q.Standby)
	}
	active, standby := Median(prices), Median(standbyPrices)
	preferred, _ := choose(need, r.Quotes, nil, min(need.Active+need.Standby, shortlistCountMax), 0)
	for _, q := range preferred {
		active = max(active, q.Terms.Sum())
		standby = max(standby, q.Standby)
	}
	standby = max(standby, active/8) // hosts that charge nothing for standbys mustn't rule out all others
	return nomad.PriceCap{Active: roundUpCap(capFactor * active), Standby: roundUpCap(capFactor * standby)}
}

// roundUpCap rounds up to a hundredth of a cent.
func roundUpCap(nusd float64) int64 {
	const step = 100_000
	return (int64(min(nusd, 1<<60))/step + 1) * step
}
