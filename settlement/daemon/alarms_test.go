package daemon

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/joulecloud/joule/cli/manual"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/tlsca"
	"github.com/joulecloud/joule/settlement/vitals"
)

var _ = flag.Bool("update", false, "write the table in docs/reference/alerts.md")

func TestManualHasEveryAlarm(t *testing.T) {
	var rows [][]string
	for _, a := range alarms(t) {
		row := []string{"`" + a.Alert + "`", a.Labels["severity"], cmp.Or(a.For, "at once"), a.Annotations["summary"], a.Annotations["action"]}
		if rows = append(rows, row); slices.Contains(row, "") {
			t.Errorf("%s lacks a severity, a summary or an action", a.Alert)
		}
	}
	manual.CheckGenerated(t, "docs/reference/alerts.md", "alarms", rows)
}

// drill is three servers whose Nomad and disks can be made to fail. s1 makes backups.
type drill struct {
	*servers
	node                       *node.Node // of s2
	nomadStatus                atomic.Int32
	jobWaits, diskIsNearlyFull atomic.Bool
	driverIsUnhealthy          atomic.Bool
	serviceIsIgnored           atomic.Bool // a service's allocation waits on a host that doesn't take it up

	healthy samples
	rung    []string
}

const webJob = `{"Namespace": "acme", "ID": "web", "Type": "service", "Status": "running", "JobModifyIndex": 1, "SubmitTime": 1,
	"TaskGroups": [{"Name": "g", "Count": 1, "Tasks": [{"Driver": "joule", "Config": {"pool": {"active": 1}, "service": {"port": 80}}}]}]}`

// ignoredService has Nomad's answers about such a service, by their paths.
var ignoredService = map[string]string{
	"/v1/jobs":                "[" + webJob + "]",
	"/v1/job/web":             webJob,
	"/v1/job/web/allocations": "[]",
	"/v1/allocations":         `[{"ID": "w1", "Namespace": "acme", "JobID": "web", "NodeID": "n1", "DesiredStatus": "run", "ClientStatus": "pending", "CreateTime": 1}]`,
}

const nodeList = `[{"ID": "n1", "Status": "ready", "SchedulingEligibility": "eligible", "NodeResources": {},
	"Drivers": {"joule": {"Healthy": %v, "Attributes": {"driver.joule.host": "h1", "driver.joule.guarded_downloads": "true", "driver.joule.nomad_guard": "true"}}}}]`

func newDrill(t *testing.T) *drill {
	d := &drill{servers: newServers(t, 3, 3)}
	allocations, _ := fakeNomad(t)
	nomad := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Nomad-LastContact", "0")
		w.Header().Set("X-Nomad-Index", fmt.Sprint(time.Now().UnixMilli())) // so that each Sync lists again
		switch status := d.nomadStatus.Load(); {
		case status != 0:
			w.WriteHeader(int(status))
		case r.URL.Query().Has("wait"): // a blocking query
			<-r.Context().Done()
		case r.URL.Path == "/v1/jobs" && r.Method == http.MethodPut, r.URL.Path == "/v1/evaluation/probe":
			_, _ = io.WriteString(w, `{"EvalID": "probe", "Status": "complete"}`)
		case r.URL.Path == "/v1/nodes":
			_, _ = fmt.Fprintf(w, nodeList, !d.driverIsUnhealthy.Load())
		case r.URL.Path == "/v1/evaluations" && d.jobWaits.Load():
			_, _ = io.WriteString(w, `[{"Namespace": "acme", "JobID": "train", "Status": "blocked", "FailedTGAllocs": {"main": {}}}]`)
		case ignoredService[r.URL.Path] != "" && d.serviceIsIgnored.Load():
			_, _ = io.WriteString(w, ignoredService[r.URL.Path])
		case strings.HasSuffix(r.URL.Path, "s"): // a list
			_, _ = io.WriteString(w, "[]")
		default:
			httputil.NewSingleHostReverseProxy(must(url.Parse(allocations))).ServeHTTP(w, r)
		}
	}))
	t.Cleanup(func() {
		for i := range d.runs { // first, since Close waits for their blocking queries
			_ = d.stop(i)
		}
		nomad.Close()
	})
	for i := range d.cfgs {
		d.cfgs[i].Nomad = nomad.URL
		d.cfgs[i].disk = func() *vitals.Disk {
			if d.diskIsNearlyFull.Load() {
				return &vitals.Disk{Size: 100 << 30, Free: 29 << 30, NextBackup: 20 << 30, DaysLeft: 13}
			}
			return &vitals.Disk{Size: 100 << 30, Free: 11 << 30, DaysLeft: 15}
		}
	}
	d.cfgs[0].Backup = &BackupConfig{Every: "1h", Dir: must(os.MkdirTemp(d.dir, "backups"))}
	d.cfgs[0].History = &HistoryConfig{Dir: must(os.MkdirTemp(d.dir, "archive"))}
	d.cfgs[0].tuneHistory = func(h *node.History) { h.SegmentBytes, h.PackEvery, h.Keep = 500, time.Second, time.Millisecond }
	d.cfgs[1].opened = func(n *node.Node) { d.node = n }
	d.start(0, 1, 2)
	d.wait(0, 1, 2)
	return d
}

// do runs commands, also through an election.
func (d *drill) do(cmds ...ledger.Command) {
	d.t.Helper()
	for _, cmd := range cmds {
		env := ledger.Envelope{Key: rand.Text(), Command: cmd}
		d.eventually("submit", func() error {
			res, err := d.node.Submit(d.t.Context(), env)
			if res.Code != ledger.CodeOK && res.Code != ledger.CodeWaiting {
				d.t.Fatalf("%T: %s", cmd, res.Msg)
			}
			return err
		})
	}
}

// alerts returns the codes of the alerts that a server shows to operators.
func (d *drill) alerts(i int) (codes []string) {
	for _, a := range must(d.api(i).ListAlerts(d.t.Context(), &joulev1.ListAlertsRequest{})).Alerts {
		codes = append(codes, a.Code)
	}
	return codes
}

// rings waits until a server shows the alerts with these codes. Then it checks that the alarms
// with these names ring if the metrics stay as they are.
func (d *drill) rings(server int, codes string, stays time.Duration, names string) {
	d.t.Helper()
	d.eventually(names, func() error {
		shown := d.alerts(server)
		for code := range strings.FieldsSeq(codes) {
			if !slices.Contains(shown, code) {
				time.Sleep(200 * time.Millisecond)
				return fmt.Errorf("got the alerts %q, want %s", shown, code)
			}
		}
		return d.ringsOn(d.scrape(), stays, names)
	})
}

func (d *drill) ringsOn(scraped samples, stays time.Duration, names string) error {
	var queries []string
	for name := range strings.FieldsSeq(names) {
		d.rung = append(d.rung, "Joule"+name)
		queries = append(queries, fmt.Sprintf(`absent(ALERTS{alertname="Joule%s",alertstate="firing"})`, name))
	}
	return evaluate(d.t, d.healthy, scraped, stays, queries...)
}

// No alarm rings on a healthy cluster. Each rings once its fault is there, and `joule status` agrees.
func TestEveryAlarmRings(t *testing.T) {
	t.Parallel()
	if promtool(t); testing.Short() {
		t.Skip("runs promtool a dozen times")
	}
	d := newDrill(t)
	key := d.world(1)
	d.eventually("open a lease", func() error { _, err := d.hosts(1).OpenLease(t.Context(), openRequest(key)); return err })
	d.eventually("all is well", func() error {
		d.session(0, key)
		if shown := d.alerts(0); len(shown) > 0 {
			time.Sleep(200 * time.Millisecond)
			return fmt.Errorf("got the alerts %q", shown)
		}
		d.healthy = d.scrape()
		return evaluate(t, d.healthy, d.healthy, time.Hour, "ALERTS")
	})

	d.driverIsUnhealthy.Store(true)
	d.eventually("no host takes work", func() error {
		d.session(0, key)
		if shown := d.alerts(0); !slices.Contains(shown, "no_host_takes_work") {
			time.Sleep(200 * time.Millisecond)
			return fmt.Errorf("got the alerts %q", shown)
		}
		return d.ringsOn(d.scrape(), 5*time.Minute, "ProbeFails")
	})
	d.driverIsUnhealthy.Store(false)

	unbalanced := maps.Clone(d.healthy) // no command can do this to a ledger
	for series := range unbalanced {
		if strings.HasPrefix(series, "joule_ledger_balance_sum") {
			unbalanced[series]++
		}
	}
	if err := d.ringsOn(unbalanced, 0, "BooksUnbalanced"); err != nil {
		t.Error(err)
	}

	d.do(&ledger.RequestWithdrawal{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: 1e12, To: "exchange"},
		&ledger.ProposeFine{FineCase: ledger.FineCase{Supplier: "lab", Reason: ledger.FineBreach, Evidence: []ledger.Evidence{{Entry: 3}}}, Operator: "ann", Why: "sold the disks"},
		&ledger.ApproveFine{Fine: 1, Operator: "bob"}, &ledger.AppealFine{Fine: 1, Supplier: "lab", Why: "we did not"})
	d.session(0, key).settle(ledger.Record{Lease: 1, Seq: 1, Epoch: 1, Known: ledger.KnownAll, Active: ledger.Totals{WallMs: 1}})
	d.jobWaits.Store(true)
	d.diskIsNearlyFull.Store(true)
	d.rings(0, "treasury_short withdrawal_waits fine_appealed job_unplaced disk_low", 24*time.Hour, "TreasuryShort TreasuryLow WithdrawalWaits FineAppealed WorkUnplaced DiskLow DiskFills")
	d.checkMetricsAndPanels()
	d.serviceIsIgnored.Store(true)
	d.rings(0, "no_gateway starts_stalled", 5*time.Minute, "NoGateway StartsStalled")

	d.nomadStatus.Store(http.StatusForbidden)
	for range 10 {
		if _, err := d.hosts(1).OpenLease(t.Context(), openRequest(key)); err == nil {
			t.Fatal("a lease was opened without Nomad")
		}
	}
	d.rings(0, "nomad_refuses", 5*time.Minute, "NomadRefusesToken LeasesRefused")
	if shown := must(d.api(0).ListAlerts(t.Context(), &joulev1.ListAlertsRequest{})).String(); !strings.Contains(shown, "recovery.md") {
		t.Errorf("got %s, want a remedy for a Nomad that has lost its data", shown)
	}

	d.nomadStatus.Store(http.StatusBadGateway)
	d.do(&ledger.ProposeRate{NUSDPerJoule: 50_000_000}, &ledger.ProposeRate{NUSDPerJoule: 500_000_000},
		ledgertest.Grant("ann", ledger.RoleOperator, ""), ledgertest.Grant("bob", ledger.RoleOperator, ""), &ledger.SetApprovals{ApprovalPolicy: ledger.ApprovalPolicy{Operators: 2}},
		&ledger.Order{By: "ann", Role: ledger.RoleOperator, Command: &ledger.Mint{Amount: 1e12, Ref: "more"}})
	d.rings(0, "nomad_unreachable rate_doubtful order_waits host_silent", time.Hour, "NomadUnreachable ConversionPaused OrderWaits HostsSilent")

	d.mustStop(0)
	d.rings(1, "server_unreachable", 6*time.Hour, "ServerDown ServerUnhealthy NoBackups")
	d.neglect(&d.cfgs[0])
	d.start(0)
	d.wait(0)
	d.rings(0, "backup_failed certificate_ends history_failed volumes_probe_failed", 15*time.Minute, "BackupFails BackupOld CertificateEnds HistoryFails ProbeFails")

	d.mustStop(0)
	d.mustStop(2)
	d.rings(1, "no_leader nomad_unreachable", 5*time.Minute, "NoLeader")

	for _, a := range alarms(t) {
		if !slices.Contains(d.rung, a.Alert) && !strings.HasPrefix(a.Alert, cashierAlarm) {
			t.Errorf("nothing here makes %s ring", a.Alert)
		}
	}
}

// neglect gives a stopped server an old backup, a directory that takes no new one, a lost archive, and a certificate for nine days.
func (d *drill) neglect(cfg *Config) {
	dir := cfg.Backup.Dir
	made := must(filepath.Glob(dir + "/*.backup"))[0]
	prefix := made[:strings.LastIndex(made, "-")]
	cert, err := tlsca.CreateCert(d.dir, cfg.RaftCAFile, filepath.Join(d.dir, tlsca.CAKeyFile), tlsca.CertOptions{Name: "brief", Validity: 9 * 24 * time.Hour})
	if err = errors.Join(err, os.Rename(made, prefix+"-20200101T000000Z.backup"),
		os.MkdirAll(dir+"/."+filepath.Base(prefix)+".partial/in-the-way", 0o700), os.RemoveAll(cfg.History.Dir)); err != nil {
		d.t.Fatal(err)
	}
	cfg.RaftCertFile, cfg.RaftKeyFile = cert.CertFile, cert.KeyFile
	d.addFailingBucket(cfg)
}

func TestAFailingBucketFiresAnAlert(t *testing.T) {
	t.Parallel()
	d := &drill{servers: newServers(t, 1, 1)}
	d.cfgs[0].Nomad, _ = fakeNomad(t)
	d.addFailingBucket(&d.cfgs[0])
	d.cfgs[0].Volumes.TotalGiB = new(0)
	d.start(0)
	d.wait(0)
	d.eventually("the bucket's alerts", func() error {
		if shown := d.alerts(0); !slices.Contains(shown, "volumes_probe_failed") || !slices.Contains(shown, "volumes_near_limit") {
			return fmt.Errorf("got the alerts %q", shown)
		}
		return nil
	})
}

func (d *drill) addFailingBucket(cfg *Config) {
	noBucket := httptest.NewServer(http.NotFoundHandler())
	d.t.Cleanup(noBucket.Close)
	keyFile := filepath.Join(d.dir, "volumes.key")
	if err := os.WriteFile(keyFile, []byte("secret"), 0o600); err != nil {
		d.t.Fatal(err)
	}
	cfg.Volumes = &VolumesConfig{S3: S3Config{URL: noBucket.URL + "/volumes", AccessKey: "id", SecretKeyFile: keyFile}}
}

// checkMetricsAndPanels has promtool lint a real /metrics, and run each query of the Grafana dashboard on it.
func (d *drill) checkMetricsAndPanels() {
	t := d.t
	lint := exec.CommandContext(t.Context(), promtool(t), "check", "metrics")
	lint.Stdin = strings.NewReader(strings.ReplaceAll(must(d.metrics(0)), "_balance_sum", "_balance")) // a released name, whose suffix promtool reserves
	if out, err := lint.CombinedOutput(); err != nil {
		t.Errorf("promtool check metrics: %v\n%s", err, out)
	}
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal(must(os.ReadFile(filepath.Join(filepath.Dir(rulesFile(t)), "joule.grafana.json"))), &dashboard); err != nil || len(dashboard.Panels) == 0 {
		t.Fatalf("got %d panels, %v", len(dashboard.Panels), err)
	}
	var queries []string
	for _, p := range dashboard.Panels {
		for _, target := range p.Targets {
			queries = append(queries, "absent("+strings.ReplaceAll(target.Expr, "$__rate_interval", "20m")+")")
		}
	}
	d.eventually("every panel has data", func() error { return evaluate(t, d.healthy, d.scrape(), time.Hour, queries...) })
}
