// Package server serves the settlement API (Connect: gRPC, gRPC-Web and JSON
// on one port) over a node. It holds no rules: it turns requests into commands,
// checks who asks, and turns results and journal entries into answers.
package server

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"connectrpc.com/connect"

	"github.com/joulecloud/joule/internal/pending"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/backup"
	"github.com/joulecloud/joule/settlement/courier"
	"github.com/joulecloud/joule/settlement/frames"
	"github.com/joulecloud/joule/settlement/internal/examiner"
	"github.com/joulecloud/joule/settlement/internal/front"
	"github.com/joulecloud/joule/settlement/internal/hostfront"
	"github.com/joulecloud/joule/settlement/internal/locator"
	"github.com/joulecloud/joule/settlement/internal/market"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/internal/notary"
	"github.com/joulecloud/joule/settlement/internal/runbuckets"
	"github.com/joulecloud/joule/settlement/internal/volumes"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/overview"
	"github.com/joulecloud/joule/settlement/refusal"
	"github.com/joulecloud/joule/settlement/report"
	"github.com/joulecloud/joule/settlement/secrets"
	"github.com/joulecloud/joule/settlement/tasklog"
	"github.com/joulecloud/joule/settlement/vitals"
	"github.com/joulecloud/joule/settlement/witness"
)

// Node is the replicated ledger behind the server.
type Node interface {
	// Submit runs one command and returns its result once it is committed.
	Submit(ctx context.Context, env ledger.Envelope) (ledger.Result, error)
	// Read runs fn on the ledger, which holds still meanwhile. fn must not
	// keep the ledger.
	Read(ctx context.Context, fn func(*ledger.Ledger) error) error
	// ReadDigest is Read with the digest of that very state.
	ReadDigest(ctx context.Context, fn func(*ledger.Ledger, ledger.Digest) error) error
	// ReadHere is Read on this server's own word, which waits for no other.
	ReadHere(fn func(*ledger.Ledger)) error
	// Follows says whether this server leads, or has heard the leader within d.
	Follows(d time.Duration) bool
	Status() node.Status
	// ReadCompact says whether every server can read compact usage records.
	ReadCompact() bool
	// AllTakeOrders says whether every server knows commands with their giver's name.
	AllTakeOrders() bool
	// AllTakeWebSessions says whether every server knows the commands of web sessions.
	AllTakeWebSessions() bool
	// WithCopy runs fn on a copy of the ledger, which fn may change. Ledger.Fork is far cheaper.
	WithCopy(ctx context.Context, fn func(*ledger.Ledger)) error
	// Now is the time that a command would get. It takes the ledger's lock: don't call it within a read.
	Now() ledger.Time
	// Sums adds up all balances of each currency, off the ledger's lock.
	Sums() (usd, joule int64)
}

// History is the journal as the server reads it.
type History interface {
	EntriesOfLease(ctx context.Context, lease ledger.LeaseID, r journal.Range) ([]ledger.Entry, error)
	EntriesOfAccounts(ctx context.Context, accounts []ledger.AccountID, r journal.Range) ([]ledger.Entry, error)
	BalancesAt(ctx context.Context, accounts []ledger.AccountID, at ledger.Time) ([]journal.Balance, error)
	BalanceAfter(ctx context.Context, account ledger.AccountID, entry uint64) (int64, error)
	LeasesOfCustomer(ctx context.Context, customer ledger.CustomerID, after ledger.LeaseID, limit int) ([]ledger.LeaseID, error)
	LeasesOfHosts(ctx context.Context, hosts []ledger.HostID, after ledger.LeaseID, limit int) ([]ledger.LeaseID, error)
	LeasesActive(ctx context.Context, from, to ledger.Time, after, below ledger.LeaseID, limit int) ([]ledger.LeaseID, error)
	Condense(ctx context.Context, leases []ledger.LeaseID, before ledger.Time) (*journal.Condensed, error)
	Sums(ctx context.Context, leases []ledger.LeaseID, before ledger.Time) (*journal.Condensed, error)
	LastRecord(ctx context.Context, lease ledger.LeaseID) (ledger.Record, bool, error)
}

// Allocations says what Nomad knows of a task.
type Allocations interface {
	Task(ctx context.Context, allocID, task string) (*nomad.Task, error)
}

// Config holds the server's values.
type Config struct {
	Name       string // of this server, shown in Welcome and status
	ID         string // by which hosts tell its acknowledgements from others'; "": its name
	Version    string
	Heartbeat  time.Duration // what hosts are asked to keep
	Checkpoint time.Duration
	// MemberHeartbeat is what hosts are asked to keep while they have members of pools.
	MemberHeartbeat time.Duration
	// AddMoneyURL is the page where customers pay; "{customer}" in it stands for the name.
	AddMoneyURL string
	Witness     *witness.Witness                 // hears members of pools
	ServerList  func() (hash uint64, voters int) // see cluster.Agent.ServerList
	Membership  func() *joulev1.Membership       // see cluster.Agent.Membership
	Services    Services                         // nil: it tells gateways nothing
	BucketJobs  BucketJobs
	Volumes     *volumes.Store                                                        // nil: the region has no bucket for volumes
	EndedRuns   func(ctx context.Context, namespace string) ([]nomad.EndedRun, error) // nil: nobody is told of them
	Runs        RunRecords                                                            // nil: it keeps no records of runs
	CustomerUse func(context.Context) ([]*joulev1.CustomerUse, error)                 // nil: it is unknown
	NewHosts    NewHosts
	Courier     courier.Courier
	Drainer     Drainer
	Inventory   Inventory
	Nomad       overview.Nomad // nil: overviews say that it is unreachable
	Vitals      func() vitals.Report
	Reports     *report.Index // nil: it refuses reports and searches
	Limits      Limits
	Tokens      Tokens // of the tokens_file; nil: loopback needs no token

	// Metrics makes what is served at /metrics; nil: nothing. It is for
	// operators, or where MetricsPublic is set for everybody.
	Metrics       func(*Server) http.Handler
	MetricsPublic bool

	BucketNetworks []netip.Prefix // the private networks in which customers' buckets may be probed

	JobMetrics func(*joulev1.GetJobMetricsResponse) http.Handler // serves jobMetricsPath; nil: nothing
	TaskLogs   *tasklog.Store                                    // nil: tasks' output isn't kept
	Secrets    SecretStore
	SecretsKey *secrets.Key  // nil: secrets are refused
	APIKeys    APIKeyStore   // nil: API keys are refused
	Evidence   EvidenceStore // nil: reports of leases are refused
	ACME       ACMEStore     // nil: gateways share no certificates

	NomadAPI       func(http.ResponseWriter, *http.Request, front.Caller) // serves /v1/; nil: nothing
	SetUpNamespace func(ctx context.Context, namespace string) error      // in Nomad, for a new customer; may be nil
	TenantAlerts   func() []*joulev1.Alert                                // may be nil

	CardKillers func(namespace string) []nomadstate.CardKiller // the stopped ones; may be nil

	Stall      func() nomadstate.Stall // may be nil
	NomadProbe func() error            // why Nomad hasn't lately taken and scheduled a job; may be nil

	URL         string                                             // of this server's API, for backups
	KeepGateway func(*joulev1.GatewayHello, *joulev1.GatewayFiles) // notes a gateway's settings for backups; may be nil

	Market     market.Rules
	WarmImages *market.WarmImages // may be nil
	Examiner   *examiner.Examiner // nil: hosts aren't measured

	HostFront     *hostfront.Front      // nil: hosts connect to Nomad directly
	NoDirectHosts bool                  // no host is given Nomad's addresses and certificate
	NomadState    backup.NomadState     // nil: backups leave Nomad out
	Settings      backup.SettingsSource // nil: backups leave the settings out

	Notary *notary.Notary // nil: it hands out no receipts

	Provisioner    Provisioner    // nil: this server has no certificate of a cluster
	GatewayInviter GatewayInviter // the same

	Cluster Cluster // nil: this server is alone and has nothing to say of others
	TempDir string  // for a backup that is restored; "": the system's
}

// Default returns the values for a server that is alone.
func Default() Config {
	return Config{Heartbeat: time.Second, Checkpoint: 2 * time.Second, MemberHeartbeat: 100 * time.Millisecond, Limits: defaultLimits(),
		Vitals:  func() vitals.Report { return vitals.Report{} },
		Witness: witness.New(), ServerList: func() (uint64, int) { return 0, 1 }, Membership: func() *joulev1.Membership { return nil }}
}

// Server serves the API's calls. It hands hosts' sessions to a sessionServer and gateways' streams
// to a gatewayServer. It is safe for concurrent use.
type Server struct {
	cfg      Config
	node     Node
	history  History
	allocs   Allocations
	tokens   Tokens
	limiter  *limiter
	arriving *pending.Room // calls whose bodies are being read
	overview *overview.Overview

	runBuckets runbuckets.Probes
	locator    *locator.Locator
	payers     sync.Map // entry → ledger.AccountID, of the payouts whose account only the journal knows
	now        func() time.Time
	log        *slog.Logger

	refusedLeases refusedLeases
	taskReports   taskReports

	leaseReports
	hosts     *sessionServer
	followers *gatewayServer
}

// New returns a server; Handler gives what to serve.
func New(cfg Config, n Node, h History, a Allocations, log *slog.Logger) *Server {
	s := &Server{cfg: cfg, node: n, history: h, allocs: a, tokens: cfg.Tokens,
		limiter: newLimiter(cfg.Limits, time.Now), arriving: pending.NewRoom(cfg.Limits.Requests), now: time.Now, log: log}
	s.runBuckets.Allowed = cfg.BucketNetworks
	s.leaseReports = leaseReports{s}
	s.followers = &gatewayServer{cfg: &s.cfg, node: n, resolve: s.resolve, log: log, gateways: newGateways(), closing: make(chan struct{})}
	s.hosts = &sessionServer{cfg: &s.cfg, node: n, limiter: s.limiter, now: s.now, log: log,
		greeting: pending.NewRoom(cfg.Limits.Sessions), sessions: newSessions(),
		gateways: &s.followers.gateways, callers: &s.followers.callers}
	s.hosts.lifetime, s.hosts.shutDown = context.WithCancel(context.Background())
	if cfg.Examiner != nil && cfg.Market.RequireMeasurement {
		cfg.Examiner.RequireMeasurement()
	}
	if cfg.Volumes != nil {
		cfg.Volumes.Standing = s.standingOfWriter
	}
	s.locator = locator.New(n, s.followers.gateways.measuring)
	s.overview = overview.New(s.overviewSources())
	return s
}

// Handler returns the HTTP handler of the API. Serve it with HTTP/2 enabled
// (h2c or TLS): sessions need it. What servers say to each other is not here:
// see package cluster.
func (s *Server) Handler() http.Handler {
	mux := http.NewServeMux()
	opts := []connect.HandlerOption{
		connect.WithConditionalHandlerOptions(func(spec connect.Spec) []connect.HandlerOption {
			if spec.Procedure == joulev1connect.HostServiceSessionProcedure {
				// Acknowledgements are numbers that hardly compress, and come often.
				return []connect.HandlerOption{connect.WithReadMaxBytes(s.cfg.Limits.SessionBytes), connect.WithCompressMinBytes(1 << 20)}
			}
			return []connect.HandlerOption{connect.WithReadMaxBytes(s.cfg.Limits.CallBytes)}
		}),
		refusal.StrictJSON(),
		connect.WithInterceptors(refusal.Seen(), consistencyInterceptor{s}, errorInterceptor{s.log}, accessInterceptor{s}, connect.UnaryInterceptorFunc(reportFetches)),
		connect.WithRecover(func(ctx context.Context, spec connect.Spec, _ http.Header, p any) error {
			s.log.LogAttrs(ctx, slog.LevelError, "panic in handler",
				slog.String("procedure", spec.Procedure), slog.Any("panic", p))
			return connect.NewError(connect.CodeInternal, fmt.Errorf("internal error"))
		}),
	}
	mux.Handle(joulev1connect.NewSettlementServiceHandler(s, opts...))
	mux.Handle(joulev1connect.NewHostServiceHandler(hostService{s}, opts...))
	mux.Handle(joulev1connect.NewJoinServiceHandler(s, opts...))
	mux.Handle(joulev1connect.NewTaskServiceHandler(s, opts...))
	mux.Handle(joulev1connect.NewGatewayServiceHandler(s, opts...))
	mux.Handle(joulev1connect.NewOperatorServiceHandler(operatorService{s}, opts...))
	mux.Handle(joulev1connect.NewReceiptServiceHandler(receiptService{s}, opts...))
	mux.Handle(joulev1connect.NewRunServiceHandler(runService{s}, opts...))
	mux.Handle(joulev1connect.NewVolumeServiceHandler(volumeService{s, s.shareVolumes()}, opts...))
	outer := http.NewServeMux()
	// Whoever restarts or replaces servers has no token.
	outer.Handle("GET /healthz", probe(s.health))
	outer.Handle("GET /readyz", probe(s.health))
	outer.Handle("GET /livez", probe(s.live))
	if s.cfg.Metrics != nil {
		outer.Handle("GET /metrics", probe(s.forMetrics(s.cfg.Metrics(s))))
	}
	if s.cfg.JobMetrics != nil {
		outer.Handle("GET "+jobMetricsPath, s.limited(http.HandlerFunc(s.serveJobMetrics)))
	}
	if s.cfg.NomadAPI != nil {
		outer.Handle("/v1/", http.NewCrossOriginProtection().Handler(http.HandlerFunc(s.serveNomadAPI)))
	}
	if s.cfg.HostFront != nil {
		outer.HandleFunc("GET "+frames.NomadLinkPath, s.hosts.serveNomadLink)
	}
	outer.Handle("/", s.onlyIfMeant(s.limited(refusal.Handler(mux))))
	return outer
}

// Close ends every session; their hosts and gateways connect again elsewhere. Call it once.
func (s *Server) Close() {
	close(s.followers.closing)
	s.hosts.shutDown()
	s.hosts.sessions.close()
}

// errorInterceptor turns the errors of unary handlers into their form outside,
// in one place.
type errorInterceptor struct{ log *slog.Logger }

func (i errorInterceptor) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		ctx, changed := withChanges(ctx)
		resp, err := next(ctx, req)
		if err != nil && changed.Load() {
			err = afterChange(err)
		}
		if err != nil {
			return nil, connectError(ctx, i.log, err)
		}
		return resp, nil
	}
}

func (i errorInterceptor) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

func (i errorInterceptor) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		if err := next(ctx, conn); err != nil {
			return connectError(ctx, i.log, err)
		}
		return nil
	}
}
