package overview

import (
	"cmp"
	"slices"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// alerts collects what is wrong or waits for a person.
type alerts struct {
	list     []*joulev1.Alert
	unfolded bool
}

func alert(code string, severity joulev1.Severity, target *joulev1.Target, text, advice string) *joulev1.Alert {
	return &joulev1.Alert{Code: code, Severity: severity, Text: text, Advice: advice, Target: target}
}

func (a *alerts) add(code string, severity joulev1.Severity, target *joulev1.Target, text, advice string) {
	a.list = append(a.list, alert(code, severity, target, text, advice))
}

// unfoldedMax is how many alerts of one kind are shown one by one.
const unfoldedMax = 3

// fold adds an alert for each of a few items. For more it adds one, with the first item's code,
// severity and advice, which many rewrites.
func fold[T any](a *alerts, items []T, one func(T) *joulev1.Alert, many func(*joulev1.Alert)) {
	if len(items) > unfoldedMax && !a.unfolded {
		folded := one(items[0])
		many(folded)
		a.list = append(a.list, folded)
		return
	}
	for _, item := range items {
		a.list = append(a.list, one(item))
	}
}

// namesOf names the first few items.
func namesOf[T any](items []T, name func(T) string) string {
	names := make([]string, len(items))
	for i, item := range items {
		names[i] = name(item)
	}
	return phrase(few(names))
}

func (a alerts) response(summary ...string) *joulev1.ListAlertsResponse {
	slices.SortStableFunc(a.list, func(x, y *joulev1.Alert) int { return cmp.Compare(y.Severity, x.Severity) })
	return &joulev1.ListAlertsResponse{Alerts: a.list, Summary: join(" ", summary...)}
}

func about(kind string) *joulev1.Target { return &joulev1.Target{Kind: kind} }

// outageAlerts tells those who don't run the servers that these have no leader.
func (o *Overview) outageAlerts() (a alerts) {
	a.unfolded = o.src.Unfolded
	if st := o.src.Node.Status(); !st.Leader && st.LeaderAddr == "" {
		a.add("no_leader", critical, nil, "The servers have no leader: no new task starts, and these figures may be old.", "Tell the operator if this persists.")
	}
	return a
}
