package hostfront

import (
	"cmp"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/confinement"
	"github.com/joulecloud/joule/settlement/internal/admission"
)

// checksSince is the first release whose hostd runs HTTP checks. On older hosts they stay TCP checks.
const checksSince = "0.8.0"

var taskVariable = regexp.MustCompile(`\$\{(\w+)\}`)

// httpCheck is a check that admission has marked, with the label or number of its port.
type httpCheck struct {
	check object
	port  string
}

// rewriteChecks points an allocation's HTTP checks at hostd: see confinement.CheckHeader.
func (l *Link) rewriteChecks(alloc object) error {
	checks := httpChecks(groupOf(alloc))
	if len(checks) == 0 {
		return nil
	}
	node, err := l.lookUpNode(text(alloc["NodeID"]))
	if err != nil || !admission.HasVersion(text(child(node["Attributes"])[driverAttribute+".version"]), checksSince) {
		return err
	}
	published := map[string]string{} // by label
	ports, _ := list(child(child(alloc["AllocatedResources"])["Shared"])["Ports"])
	for _, port := range ports {
		published[text(port["Label"])] = net.JoinHostPort(text(port["HostIP"]), fmt.Sprint(port["Value"]))
	}
	for _, c := range checks {
		scheme := "http"
		if text(c.check["Protocol"]) == "https" {
			scheme = "https"
		}
		// Variables are filled in later. In the query, no text of the job's can change the path before it.
		path := strings.ReplaceAll(text(c.check["Path"]), " ", "%20")
		// Nomad 1.6 fills them in only for check_restart, which would then miss the check. So hostd does it.
		path = taskVariable.ReplaceAllString(path, "$$%7B$1}")
		target := cmp.Or(published[c.port], net.JoinHostPort("0.0.0.0", c.port)) // admission allows only a label or a number
		c.check["Path"] = fmt.Sprintf("http://%s%s%s/%s/%s?%s", l.hostd, confinement.CheckPrefix, text(alloc["ID"]), scheme, target, path)
		header := object{}
		for name, values := range child(c.check["Header"]) {
			name = http.CanonicalHeaderKey(name)
			if name == "Host" {
				name = confinement.CheckHostHeader
			}
			header[name] = values
		}
		header[confinement.CheckHeader] = []any{cmp.Or(text(c.check["Method"]), http.MethodGet)}
		c.check["Type"], c.check["Method"], c.check["Header"] = "http", http.MethodPost, header
		outlastHostd(c.check)
	}
	return nil
}

// hostdAway is how long hostd may take to restart. Every HTTP check on its host fails meanwhile.
const hostdAway = 5 * time.Second

// outlastHostd raises a check's limit of failures, so that hostd's restart restarts no task. Nomad restarts a
// task once its check has been failing for limit-1 intervals, and the next result may come an interval after hostd is back.
func outlastHostd(check object) {
	restart, interval := child(check["CheckRestart"]), index(check["Interval"])
	if index(restart["Limit"]) == 0 || interval == 0 {
		return
	}
	missed := (uint64(hostdAway) + interval - 1) / interval
	restart["Limit"] = max(index(restart["Limit"]), missed+2)
}

func httpChecks(group object) (found []httpCheck) {
	tasks, _ := list(group["Tasks"]) // Nomad has validated the job
	for _, owner := range append(tasks, group) {
		services, _ := list(owner["Services"])
		for _, service := range services {
			checks, _ := list(service["Checks"])
			for _, check := range checks {
				if child(check["Header"])[confinement.CheckHeader] != nil {
					found = append(found, httpCheck{check, cmp.Or(text(check["PortLabel"]), text(service["PortLabel"]))})
				}
			}
		}
	}
	return found
}
