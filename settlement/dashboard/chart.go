package dashboard

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const (
	chartDays   = 30
	namedSeries = 3 // the style sheet has one more colour, for the others
)

// chart is money by day as stacked bars. The style sheet shows the plot that fits the screen.
type chart struct {
	Title    string
	TableURL string // has a query
	Problem  string // why there are no figures
	Series   []*series
	Plots    []plot
}

type series struct {
	Name   string
	others bool
	byDay  map[string]int64
}

// chart draws the last 30 days of a report, split by job or host. Without a split, the operator's
// chart shows the suppliers' share and the fees. It returns nil if reports aren't for the visitor.
func (v *visit) chart(req *joulev1.GetReportRequest, split string) *chart {
	req.Customer, req.Supplier = v.Customer, v.Supplier
	req.FirstDay, req.LastDay = v.lastDays()
	req.By = []string{"day"}
	if split != "" {
		req.By, req.Top = append(req.By, split), namedSeries
	}
	report, problem := attempt(v, v.api.GetReport, req)
	if report == nil && problem == "" {
		return nil
	}
	c := &chart{Title: v.reportTitle(), TableURL: v.reportURL(req), Problem: problem}
	for _, row := range report.GetRows() {
		switch {
		case row.Others:
			c.add("others", true, row.Period, v.Share(row.Sums))
		case v.Customer == "" && v.Supplier == "":
			c.add("earned by suppliers", false, row.Period, row.Sums.EarnedNusd)
			c.add("fees", true, row.Period, row.Sums.FeeNusd)
		default:
			c.add(cmp.Or(row.Job, row.Host, req.Job, req.Host), false, row.Period, v.Share(row.Sums))
		}
	}
	// By name, so that colours don't swap when one series overtakes another.
	slices.SortFunc(c.Series, func(a, b *series) int {
		switch {
		case a.others:
			return 1
		case b.others:
			return -1
		}
		return cmp.Compare(a.Name, b.Name)
	})
	if len(c.Series) > 0 {
		c.Plots = []plot{c.plot("wide", 1040, 220, chartDays, 5, v.Now), c.plot("narrow", 328, 180, 10, 3, v.Now)}
	}
	return c
}

func (c *chart) add(name string, others bool, day string, nusd int64) {
	if nusd <= 0 {
		return
	}
	i := slices.IndexFunc(c.Series, func(s *series) bool { return s.Name == name && s.others == others })
	if i < 0 {
		i, c.Series = len(c.Series), append(c.Series, &series{Name: name, others: others, byDay: map[string]int64{}})
	}
	c.Series[i].byDay[day] += nusd
}

// plot is a chart's geometry, in the units of its SVG.
type plot struct {
	Class               string
	Width, Height, Left float64
	Grid, Days          []label // along the y and x axis
	Bars                []bar
}

type label struct {
	At   float64
	Text string
}

type bar struct {
	X, Y, Width, Height float64
	Series              int
	Today               bool
	Title               string
}

func (c *chart) plot(class string, width, height float64, days, labelEvery int, now time.Time) plot {
	const top, bottom, gap, charWidth = 10, 24, 4, 7
	var highest int64
	for ago := range days {
		var sum int64
		for _, s := range c.Series {
			sum += s.byDay[now.AddDate(0, 0, -ago).Format(time.DateOnly)]
		}
		highest = max(highest, sum)
	}
	step, steps := gridSteps(highest)
	y := func(nusd int64) float64 {
		return tenth(height - bottom - (height-top-bottom)*float64(nusd)/float64(step)/float64(steps))
	}
	p := plot{Class: class, Width: width, Height: height}
	for i := range steps + 1 {
		text := strings.TrimSuffix(exactUSD(i*step), ".00")
		p.Grid, p.Left = append(p.Grid, label{y(i * step), text}), max(p.Left, float64(len(text)+1)*charWidth)
	}
	pitch := (width - p.Left) / float64(days)
	for i := range days {
		ago := days - 1 - i
		day, x := now.AddDate(0, 0, -ago), p.Left+float64(i)*pitch
		name := day.Format("2 Jan")
		if ago == 0 {
			name = "today"
		}
		if ago%labelEvery == 0 {
			p.Days = append(p.Days, label{tenth(x + pitch/2), name})
		}
		var below int64
		for n, s := range c.Series {
			if nusd := s.byDay[day.Format(time.DateOnly)]; nusd > 0 {
				p.Bars = append(p.Bars, bar{X: tenth(x + gap/2), Y: y(below + nusd), Width: tenth(pitch - gap), Height: tenth(y(below) - y(below+nusd)),
					Series: n, Today: ago == 0, Title: name + ", " + s.Name + ": " + usd(nusd)})
				below += nusd
			}
		}
	}
	return p
}

// gridSteps divides the y axis into at most five steps of 1, 2 or 5 times a power of ten. The axis
// reaches a cent at least, so that a first job's bar can be seen to grow.
func gridSteps(highest int64) (step, steps int64) {
	highest = max(highest, cent)
	for power := int64(1); ; power *= 10 {
		for _, factor := range []int64{1, 2, 5} {
			step = factor * power
			if (highest-1)/step < 5 {
				return step, (highest-1)/step + 1
			}
		}
	}
}

func tenth(x float64) float64 { return math.Round(x*10) / 10 }
