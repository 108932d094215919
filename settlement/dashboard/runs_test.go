package dashboard

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/appcontrol"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
)

// fakeRegion answers the calls of the pages of runs, and records what their buttons do.
type fakeRegion struct {
	joulev1connect.SettlementServiceClient
	joulev1connect.VolumeServiceClient
	appcontrol.Apps

	role     string
	runs     []*joulev1.Run // newest first
	lines    []*joulev1.LogLine
	capacity *joulev1.GetCapacityResponse
	stored   []*joulev1.Volume
	changes  []string
}

func (f *fakeRegion) ListRuns(_ context.Context, r *joulev1.ListRunsRequest) (*joulev1.ListRunsResponse, error) {
	runs := slices.DeleteFunc(slices.Clone(f.runs), func(run *joulev1.Run) bool { return r.Name != "" && run.Name != r.Name && run.Label != r.Name })
	out := &joulev1.ListRunsResponse{Runs: runs[r.PageToken:]}
	if most := max(int(r.PageSize), 2); len(out.Runs) > most {
		out.Runs, out.NextPageToken = out.Runs[:most], r.PageToken+uint64(most)
	}
	return out, nil
}

func (f *fakeRegion) ReadLog(_ context.Context, r *joulev1.ReadLogRequest) (*joulev1.ReadLogResponse, error) {
	lines := slices.DeleteFunc(slices.Clone(f.lines), func(l *joulev1.LogLine) bool { return r.LeaseId != 0 && l.LeaseId != r.LeaseId })
	return &joulev1.ReadLogResponse{Lines: lines[max(len(lines)-int(r.Tail), 0):]}, nil
}

func (*fakeRegion) GetTaskLog(_ context.Context, r *joulev1.GetTaskLogRequest) (*joulev1.GetTaskLogResponse, error) {
	return &joulev1.GetTaskLogResponse{Stdout: fmt.Sprint("from the host of ", r.LeaseId)}, nil
}

func (*fakeRegion) ListCustomers(context.Context, *joulev1.ListCustomersRequest) (*joulev1.ListCustomersResponse, error) {
	return &joulev1.ListCustomersResponse{Customers: []*joulev1.CustomerSummary{{Name: "acme"}}}, nil
}

func (f *fakeRegion) GetCapacity(context.Context, *joulev1.GetCapacityRequest) (*joulev1.GetCapacityResponse, error) {
	return f.capacity, nil
}

func (f *fakeRegion) ListVolumes(context.Context, *joulev1.ListVolumesRequest) (*joulev1.ListVolumesResponse, error) {
	return &joulev1.ListVolumesResponse{Volumes: f.stored, StoredBytes: 2500, QuotaBytes: 4 << 30}, nil
}

func (f *fakeRegion) StopRun(_ context.Context, _ appcontrol.Target, run *joulev1.Run) error {
	f.changes = append(f.changes, "stop "+run.Id)
	return nil
}

func (f *fakeRegion) RetryRun(_ context.Context, _ appcontrol.Target, run *joulev1.Run) error {
	f.changes = append(f.changes, "retry "+run.Id)
	return nil
}

func (f *fakeRegion) visit(t *testing.T, query string) *visit {
	t.Helper()
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/here?"+query, nil)
	r.Form = r.URL.Query()
	d := &dashboard{api: f, runsAPI: f, volumes: f, cfg: Config{Apps: f}, log: slog.New(slog.DiscardHandler)}
	return &visit{dashboard: d, ctx: t.Context(), r: r, Customer: "acme", Person: &joulev1.Person{Role: f.role}}
}

var tagsAndBlanks = regexp.MustCompile(`(<[^>]*>|[\s\x{a0}])+`)

// shows checks the text of a page, or its error, against a pattern. It returns the page's HTML.
func (f *fakeRegion) shows(t *testing.T, show func(*visit) page, query, pattern string) (html string) {
	t.Helper()
	v := f.visit(t, query)
	p, err := show(v), v.err
	if err == nil {
		html, err = v.render(p, "live")
	}
	text := strings.TrimSpace(tagsAndBlanks.ReplaceAllString(html, " "))
	if err != nil {
		text = err.Error()
	}
	if !regexp.MustCompile(pattern).MatchString(text) {
		t.Errorf("?%s: got %.1000q, want %s", query, text, pattern)
	}
	return html
}

func runIn(state, name, id string) *joulev1.Run {
	run := &joulev1.Run{Id: id, Name: name, State: state, ChargedNusd: nano}
	if label, _, hasLabel := strings.Cut(name, "/"); hasLabel {
		run.Label = label
	}
	return run
}

func TestASweepIsOneRow(t *testing.T) {
	f := &fakeRegion{runs: []*joulev1.Run{
		runIn("waiting", "lr/a", "5"), runIn("running", "solo", "4"), runIn("succeeded", "lr/b", "3"), runIn("failed", "lr/a", "2"), runIn("failed", "solo", "1"),
	}}
	f.shows(t, runsPage, "", `Charged lr sweep 1 of 2 runs ended 1 waiting 1 succeeded [^$]*\$3.00 solo running [^$]*\$1.00 solo failed [^$]*\$1.00$`)
	f.shows(t, runsPage, "state=failed", `Charged solo failed [^$]*\$1.00$`)
	f.shows(t, runsPage, "state=waiting", `Charged lr sweep 1 of 2 runs [^$]*\$3.00$`)
	f.shows(t, runsPage, "state=stopped", `There are none.$`)
	f.shows(t, runsPage, "state=done", `^invalid_argument: state`)
	f.shows(t, runsPage, "name=lr&state=succeeded", `^Runs of lr 1 of 2 runs ended .*Charged lr/b succeeded [^$]*\$1.00$`)
	if runsPage(f.visit(t, "name=lr/b")).instead == nil {
		t.Error("the list of a name's only run doesn't lead to the run's page")
	}
}

func TestLongListsOfRuns(t *testing.T) {
	f := &fakeRegion{}
	for i := range runsReadMax + 150 {
		name := fmt.Sprint("solo-", i)
		if i < runsReadMax-120 {
			name = fmt.Sprint("big/", i)
		}
		f.runs = append(f.runs, runIn("succeeded", name, name))
	}
	for _, c := range []struct{ query, text, earlier string }{
		{"", `2,880 of 2,880 runs ended.* solo-2978 [^$]*\$1.00 This page counts 3,000 runs`, `?skip=100"`},
		{"skip=100", `Charged solo-2979 .* solo-2999 [^$]*\$1.00 This`, `?before=3000&amp;skip=0"`},
		{"before=3000&skip=100", `Charged solo-3100 .*on other pages.$`, ""},
		{"skip=9999", `There are none`, ""},
	} {
		if !strings.Contains(f.shows(t, runsPage, c.query, c.text), c.earlier) {
			t.Errorf("?%s: no link to %s", c.query, c.earlier)
		}
	}
}

func TestARunsPageHasOnlyItsOwnLog(t *testing.T) {
	f := &fakeRegion{runs: []*joulev1.Run{runIn("running", "a", "3"), runIn("failed", "a", "2"), runIn("failed", "a", "1")}}
	for i, run := range f.runs {
		run.Attempts = []*joulev1.RunAttempt{{LeaseId: uint64(3 - i)}, {}}
	}
	f.lines = []*joulev1.LogLine{{LeaseId: 2, Text: "old"}, {LeaseId: 3, Text: "new"}}
	f.shows(t, runPage, "name=a", `has more [^L]*L3 new$`)
	f.lines = append(f.lines, slices.Repeat(f.lines[1:], logLines)...)
	f.shows(t, runPage, "name=a&id=2", `A later run has this name.*has more [^L]*L2 old$`)
	f.shows(t, runPage, "name=a&id=1", `A later run has this name.*from the host of 1$`)
}

func TestARunsPageShowsTextAsText(t *testing.T) {
	const hostile = `<img src=x>`
	run := runIn("waiting", hostile+"/"+hostile, hostile)
	run.Image, run.Command, run.Submitter, run.Detail, run.Place = hostile, []string{"echo", hostile}, hostile, "`"+hostile+"`", 7
	run.NomadJob = `{"Meta": {"joule_bucket_out": "s3://b/<img src=x>", "joule_volumes": "in:/in:ro,work:/work:rw"}, "Env": {"KEY": "crimson"}}`
	f := &fakeRegion{role: "customer", runs: []*joulev1.Run{run}}
	html := f.shows(t, runPage, "name=<img+src=x>/<img+src=x>", `queue 7 Image &lt;img.* echo &#34;&lt;img src=x&gt;&#34; .*by &lt;img.*Output s3://b/&lt;img src=x&gt; /work volume work`)
	html += f.shows(t, runsPage, "", "&lt;img") + f.shows(t, runsPage, "name=<img+src=x>", "&lt;img")
	if strings.Contains(html, "<img") || strings.Contains(html, "crimson") {
		t.Errorf("the pages have a user's markup or a variable's value:\n%s", html)
	}
}

func TestWhoMayChangeWhichRun(t *testing.T) {
	runs := []*joulev1.Run{runIn("waiting", "l/a", "new"), runIn("failed", "l/a", "old"), runIn("stopped", "b", "b"), runIn("succeeded", "c", "c")}
	for _, c := range []struct{ role, query, button, want string }{
		{"customer", "name=l/a&id=new&do=stop", "stop", "[stop new] <nil>"},
		{"customer", "name=b&id=b&do=retry", "retry", "[retry b] <nil>"},
		{"operator", "name=l/a&id=new&do=stop", "", "[] permission_denied"},
		{"customer", "name=l/a&id=old&do=retry", "", "[] failed_precondition: a later run"},
		{"customer", "name=l/a&id=new&do=retry", "stop", "[] failed_precondition: only a failed"},
		{"customer", "name=c&do=retry", "", "[] failed_precondition: only a failed"},
		{"customer", "name=b&do=stop", "retry", "[] failed_precondition: this run has ended"},
		{"customer", "name=b&do=purge", "retry", "[] invalid_argument"},
		{"customer", "name=l&do=stop", "", "[] not_found"},
		{"customer", "do=stop", "", "[] not_found"},
		{"customer", "name=b&id=c&do=retry", "", "[] not_found"},
	} {
		f := &fakeRegion{role: c.role, runs: runs}
		v := f.visit(t, c.query)
		changeRun(v)
		if got := fmt.Sprint(f.changes, " ", v.err); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s, %s: got %s, want %s", c.role, c.query, got, c.want)
		}
		_, button, _ := strings.Cut(f.shows(t, runPage, c.query, ""), `name="do" value="`)
		button, _, _ = strings.Cut(button, `"`)
		if button != c.button {
			t.Errorf("%s, %s: the button is %q, want %q", c.role, c.query, button, c.button)
		}
	}
}

func TestListOfVolumes(t *testing.T) {
	f := &fakeRegion{stored: []*joulev1.Volume{
		{Name: "data", StoredBytes: 2500, OnlySuppliers: []string{"lab"}, Snapshots: []*joulev1.VolumeSnapshot{{Id: 4, Files: 3, Bytes: 999}}}, {Name: "new", Writer: "train"},
	}}
	f.shows(t, volumesPage, "", `^2 volumes, with 2.5 kB stored. The quota is 4 GiB.* snapshot 4 lab 3 999 B 2.5 kB new being written by train none yet any – – 0 B$`)
}

func TestCapacityShowsWhoWaits(t *testing.T) {
	f := &fakeRegion{capacity: &joulev1.GetCapacityResponse{}}
	f.shows(t, capacityPage, "", `^Every task is placed. Hosts`)
	f.capacity.Unplaced = []*joulev1.UnplacedWork{{Count: 32}}
	f.shows(t, capacityPage, "", `^32 tasks can't be placed. Hosts`)
	f.capacity.Customers = []*joulev1.CustomerUse{{Customer: "vision", Tasks: 2, Gpus: 4, WaitingRuns: 30, LongestWaitMs: 3_660_000}, {Customer: "nlp", WaitingRuns: 1}}
	f.shows(t, capacityPage, "", `^31 runs wait for their turn. 1 other task can't be placed.* vision 2 4 0 0 30 1 h 1 min nlp`)
	f.capacity.Unplaced[0].Count, f.capacity.More = 20, true
	f.shows(t, capacityPage, "", `^31 runs wait for their turn. Use`)
}
