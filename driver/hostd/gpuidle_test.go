package hostd

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/gpu/nvmlstub"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/internal/gpuwatch"
	"github.com/joulecloud/joule/driver/meter"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
)

func TestAnIdleCardIsReportedOnce(t *testing.T) {
	const never = -1
	for story, c := range map[string]struct {
		usedAt, missingAt int // seconds
		serves            bool
		cpuPerSecond      time.Duration
		want              []int
	}{
		"a run":                 {never, never, false, 0, []int{300}},
		"one use":               {200, never, false, 0, []int{500}},
		"a gap in the samples":  {never, 200, false, 0, []int{501}},
		"a busy worker":         {never, never, true, time.Second, []int{300}},
		"a worker without work": {never, never, true, 10 * time.Millisecond, nil},
	} {
		var watch idleWatch
		var got []int
		for second := range 1200 {
			sample := gpu.Sample{AtUs: uint64(second+1) * 1e6}
			if second == c.usedAt {
				sample.Percent = 1
			}
			if second != c.missingAt {
				watch.add("GPU-a", sample)
			}
			watch.add("GPU-busy", gpu.Sample{AtUs: sample.AtUs, Percent: 90})
			if watch.shouldReport(time.Hour+time.Duration(second)*c.cpuPerSecond, c.serves) {
				got = append(got, second)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: reported at the seconds %v, want %v", story, got, c.want)
		}
	}
}

// The stub's samples lie ahead, so that the test needn't wait for five minutes.
func TestATaskGetsANoticeOfItsIdleCard(t *testing.T) {
	lines, start := []string{"gpu GPU-a X"}, time.Now().Add(time.Hour)
	for second := range time.Duration(400) {
		lines = append(lines, fmt.Sprintf("sample GPU-a %d 0", start.Add(second*time.Second).UnixMicro()))
	}
	stub := nvmlstub.Build(t, false)
	stub.Set(lines...)
	r := newRig(t)
	log := r.serveTaskLog()
	r.cfg.GPU = gpuConfig(t, stub)
	r.start()
	r.listed()
	r.grant(1)
	req := gpuRequest(1, "GPU-a")
	req.LogKeep = 1 << 20
	_, process := r.run(req)
	r.await("the notice", func() bool {
		st, err := r.client.Task(t.Context(), req.ID)
		return err == nil && len(st.Notices) == 1 && hostapi.CodeOf(st.Notices[0]) == hostapi.EventGPUIdle
	})
	process.end(0, 0)
	r.await("the log's end", func() bool { return strings.Contains(log.String(), "ended") })
	if want := "1 started\n2 " + hostapi.EventGPUIdle.Text("") + "\n3 ended with exit code 0\n"; log.String() != want {
		t.Errorf("got the log %q, want %q", log, want)
	}
}

// taskLog has the position and text of each line that hostd has reported.
type taskLog struct {
	joulev1connect.UnimplementedTaskServiceHandler
	lockedBuffer
}

func (l *taskLog) ReportTasks(_ context.Context, req *joulev1.ReportTasksRequest) (*joulev1.ReportTasksResponse, error) {
	var reports joulev1.TaskReports
	err := proto.Unmarshal(req.Reports, &reports)
	for _, report := range reports.Tasks {
		for _, line := range report.Lines {
			_, _ = fmt.Fprintln(l, line.Position, line.Text)
		}
	}
	return &joulev1.ReportTasksResponse{}, err
}

// serveTaskLog gives hostd a server that also takes logs.
func (r *rig) serveTaskLog() *taskLog {
	log, mux := &taskLog{}, http.NewServeMux()
	mux.Handle("/", r.srv.Handler())
	mux.Handle(joulev1connect.NewTaskServiceHandler(log))
	server := httptest.NewUnstartedServer(mux)
	server.Config.Protocols = &http.Protocols{}
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	r.t.Cleanup(server.Close)
	r.cfg.Servers = []string{server.URL}
	return log
}

func TestAnIdleCardWithoutSamplesIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		track := &gpuTrack{news: map[string]meter.DeviceReading{}, series: map[string]*gpuwatch.Series{"GPU-a": {}}}
		began := time.Now()
		for !track.idle.shouldReport(time.Second, false) && time.Since(began) < time.Hour {
			time.Sleep(1200 * time.Millisecond) // a reading takes time too
			track.addNews(&gpu.Reading{UUID: "GPU-a", Samples: []gpu.Sample{}, BusyPercent: new(uint8(0))})
		}
		if got := time.Since(began).Round(time.Minute); got != gpuIdleMax {
			t.Errorf("reported after %v", got)
		}
	})
}
