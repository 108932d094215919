package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/chromedp/chromedp/kb"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// decideReports follows the reports of a map among cheats: ant's is upheld, and bee's is rejected.
func (u *modelUser) decideReports(r *mapResult) {
	fines := map[string]string{} // their numbers, by host
	for _, report := range r.Reports {
		if report.Error != "" || report.Host != "ant" && report.Host != "bee" {
			u.Errorf("got the report %+v, want only recorded reports of ant and bee", report)
		}
		fines[report.Host] = fmt.Sprint(report.Fine)
	}
	if len(fines) != 2 {
		u.Fatalf("got the reports %+v, want some of both ant and bee", r.Reports)
	}
	ant, bee := fines["ant"], fines["bee"]
	u.types(0, `reported.*ant-farm.*held +the lease's earnings`, "fine", "show", ant)

	saved := u.TempDir()
	u.types(0, `llm.*POST /embed.*attested`, "fine", "evidence", ant, "--save", saved)
	bodies := map[string]string{}
	for _, name := range []string{"request", "response", "expected"} {
		body, err := os.ReadFile(filepath.Join(saved, "1."+name))
		succeed(u.T, err)
		bodies[name] = string(body)
	}
	if bodies["response"] != `{"n":-1}` || bodies["expected"] != bodies["request"] || bodies["request"] == "" {
		u.Errorf("got the evidence %q, want ant's wrong answer and the echo that others gave", bodies)
	}

	u.newUser("farmer", "--role", "supplier", "--subject", "ant-farm").types(0, "", "fine", "answer", ant, "--why", "it was the memory")
	u.newUser("first", "--role", "operator").types(0, "proposed", "fine", "uphold", ant, "--why", "repeated on cod")
	u.newUser("second", "--role", "operator").types(0, "", "fine", "approve", ant, "--yes")
	u.types(0, `in escrow.*refund.*it was the memory`, "fine", "show", ant)
	u.rejectInTheDashboard(bee)
	u.types(0, "voided.*it uses random numbers", "fine", "show", bee)
}

// rejectInTheDashboard has all three parties look at bee's case. The supplier answers it, and an operator rejects it.
func (u *modelUser) rejectInTheDashboard(fine string) {
	needChromium(u.T)
	needAxe(u.T)
	r := &tour{f: u.f, tab: newTab(startChromium(u.T, filepath.Join(u.f.dir, "s1.pem")), u.T, u.f.cluster.SettlementURL())}
	looks := func(name string, flags ...string) {
		r.signIn(name, flags...)
		r.open("/fines/" + fine)
		r.shows("main", `(?s)wrong results.*other suppliers agreed.*-2.*attested by a gateway`)
		r.check("report-" + name)
	}
	looks("buyer", "--role", "customer", "--subject", "acme")
	looks("beekeeper", "--role", "supplier", "--subject", "bee-farm")
	r.press(`input[name=why]`, "it uses random numbers"+kb.Enter)
	looks("judge", "--role", "operator")
	r.shows("main", "it uses random numbers")
	r.press(`input[name=why]`, "could not be repeated"+kb.Tab+kb.Tab+kb.Enter)
}

// newUser returns somebody with a token of their own.
func (u *modelUser) newUser(name string, flags ...string) *customer {
	token := u.f.operator(u.T, append([]string{"access", "create", name}, flags...)...)
	user := *u.customer
	user.env = append(slices.Clone(u.env), "JOULE_TOKEN_FILE="+u.write(name+".token", token))
	return &user
}

// runsWithinItsCap types a cap that pays for one and a half cores, and then reports the lease by hand.
func runsWithinItsCap(u *modelUser) {
	const capNusd = 5_760_000_000
	prices := &joulev1.Prices{BaseNusdPerHour: 360_000_000, CpuNusdPerHour: 3_600_000_000}
	_, err := u.f.cluster.API.SetOffer(u.Context(), &joulev1.SetOfferRequest{Key: "cpu-price", Host: "elk", Prices: prices})
	succeed(u.T, err)
	marker := "MARKER=" + filepath.Base(u.f.dir)
	run := u.command("run", "--max-hourly", "5.76", "--only-suppliers", "elk-farm", "--env", marker, u.llm)
	said := &saying{}
	run.Stdout, run.Stderr = said, said
	succeed(u.T, run.Start())
	eventually(u.T, nomadWait, "a CPU limit", func() error {
		if quota := cpuQuotaOf(marker); quota < 100_000 {
			return fmt.Errorf("got a quota of %d µs, want at least a core's; it said:\n%s", quota, said)
		}
		return nil
	})
	succeed(u.T, run.Process.Signal(os.Interrupt))
	_ = run.Wait() // its exit code is that of the interrupt

	var capped *joulev1.Lease
	eventually(u.T, time.Minute, "a closed lease with the cap", func() error {
		leases, err := u.f.cluster.API.ListLeases(u.Context(), &joulev1.ListLeasesRequest{PageSize: 10000})
		for _, lease := range leases.GetLeases() {
			if lease.CapNusdPerHour == capNusd && lease.State == "closed" {
				capped = lease
				return nil
			}
		}
		return fmt.Errorf("none of %d has it: %w", len(leases.GetLeases()), err)
	})
	name := fmt.Sprint("L", capped.Id)
	u.types(0, name+" is reported as fine .* earnings are held", "lease", "report", name, "--why", "it never answered")
}

// cpuQuotaOf returns the CPU time in each 100 ms that the process with an environment variable may use, or 0.
func cpuQuotaOf(variable string) (microseconds int) {
	processes, _ := filepath.Glob("/proc/[0-9]*")
	for _, process := range processes {
		environment, _ := os.ReadFile(process + "/environ")
		if !strings.Contains(string(environment), variable+"\x00") {
			continue
		}
		groups, _ := os.ReadFile(process + "/cgroup")
		for line := range strings.Lines(string(groups)) {
			group := strings.TrimSpace(line[strings.LastIndex(line, ":")+1:])
			for _, file := range []string{"/sys/fs/cgroup/cpu" + group + "/cpu.cfs_quota_us", "/sys/fs/cgroup" + group + "/cpu.max"} {
				text, _ := os.ReadFile(file)
				var quota int
				_, _ = fmt.Sscan(string(text), &quota) // "max" means no limit
				microseconds = max(microseconds, quota)
			}
		}
	}
	return microseconds
}
