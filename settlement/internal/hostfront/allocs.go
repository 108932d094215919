package hostfront

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/internal/admission"
	"github.com/joulecloud/joule/settlement/nomad"
)

// cachedAllocsMax bounds a link's cache, which starts again when it is full.
const cachedAllocsMax = 4096

// allocation holds the fields that checks need. Nomad never changes them.
type allocation struct {
	node, namespace, job string
	previous             string // the allocation that it replaces
	isBatch              bool
	isRun                bool // of `joule run`
	evaluated            bool // see evaluateOnce
}

var errNoAlloc = denied("no such allocation")

// ownAlloc returns an error unless the allocation is on the host's node.
func (l *Link) ownAlloc(id string) (allocation, error) {
	l.mu.Lock()
	known, cached := l.allocs[id]
	l.mu.Unlock()
	if cached {
		return known, nil
	}
	if !uuid.MatchString(id) {
		return allocation{}, denied("%.64q is not an allocation ID", id)
	}
	reply, err := l.lookUp("Alloc.GetAlloc", object{"AllocID": id})
	if err != nil {
		return allocation{}, err
	}
	alloc := child(reply["Alloc"])
	if alloc == nil {
		return allocation{}, errNoAlloc
	}
	return l.adopt(alloc)
}

// adopt caches an allocation that Nomad has sent, or returns an error if it isn't on the host's node.
func (l *Link) adopt(alloc object) (allocation, error) {
	id := text(alloc["ID"])
	a := allocation{node: text(alloc["NodeID"]), namespace: text(alloc["Namespace"]), job: text(alloc["JobID"]), previous: text(alloc["PreviousAllocation"])}
	a.isBatch = text(child(alloc["Job"])["Type"]) == api.JobTypeBatch
	a.isRun = text(child(child(alloc["Job"])["Meta"])[nomad.RunMeta]) != ""
	err := l.ownNode(a.node)
	if isForeign(err) {
		return allocation{}, denied("allocation %s is not this host's", id)
	}
	if err != nil {
		return allocation{}, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.allocs) >= cachedAllocsMax {
		clear(l.allocs)
	}
	a.evaluated = l.allocs[id].evaluated
	l.allocs[id] = a
	return a, nil
}

// checkOwnOrGone also accepts an allocation that Nomad has garbage collected, since a client reports on
// those too. It would repeat a refused batch forever.
func (l *Link) checkOwnOrGone(id string) error {
	_, err := l.ownAlloc(id)
	if errors.Is(err, errNoAlloc) {
		return nil
	}
	return err
}

func (l *Link) checkAllocUpdates(request object) error {
	updates, err := list(request["Alloc"])
	if err != nil {
		return err
	}
	for _, update := range updates {
		if err := l.checkNodeID(update); err != nil {
			return err
		}
		if err := l.checkOwnOrGone(text(update["ID"])); err != nil {
			return err
		}
		if err := checkElements(update["TaskStates"], "Events"); err != nil {
			return err
		}
		if err := l.failUnfinishedWork(update); err != nil {
			return err
		}
		delete(update, "Job")
	}
	for _, schedulersField := range []string{"AllocsStopped", "AllocsUpdated", "Evals", "Job"} {
		delete(request, schedulersField)
	}
	return nil
}

func (l *Link) checkIdentities(request object) error {
	identities, err := list(request["Identities"])
	if err != nil {
		return err
	}
	for _, identity := range identities {
		if _, err := l.ownAlloc(text(identity["AllocID"])); err != nil {
			return err
		}
	}
	return nil
}

// getAllocs checks the reply rather than the request, which saves a lookup before each task's start.
func (l *Link) getAllocs(request object) (object, error) {
	asked, _ := request["AllocIDs"].([]any)
	ids := make([]string, len(asked))
	for i, id := range asked {
		ids[i] = text(id)
	}
	slices.Sort(ids)
	request["AllocIDs"] = slices.Compact(ids) // repeats would multiply the reply's size
	reply, err := l.nomad.query("Alloc.GetAllocs", request)
	if err != nil {
		return nil, err
	}
	allocs, err := list(reply["Allocs"])
	if err != nil {
		return nil, err
	}
	for _, alloc := range allocs {
		if _, err := l.adopt(alloc); err != nil {
			return nil, err
		}
		if err := l.rewriteAlloc(alloc); err != nil {
			return nil, err
		}
	}
	return reply, nil
}

// getAlloc serves a client that waits for the end of an allocation that one of its own replaces.
// Of another host's allocation it learns only the status, and only in that case. Otherwise the allocation
// seems not to exist, since the client would retry forever after an error.
func (l *Link) getAlloc(request object) (object, error) {
	reply, err := l.nomad.query("Alloc.GetAlloc", request)
	alloc := child(reply["Alloc"])
	if alloc == nil {
		return reply, err
	}
	_, err = l.adopt(alloc)
	if err == nil {
		return reply, l.rewriteAlloc(alloc)
	}
	if !isForeign(err) {
		return nil, err
	}
	replaces, err := l.replaces(alloc)
	if !replaces {
		return object{}, err
	}
	status, err := l.statusForSuccessor(alloc)
	if err != nil {
		return nil, err
	}
	reply["Alloc"] = object{"ID": alloc["ID"], "ClientStatus": status, "DesiredStatus": alloc["DesiredStatus"]}
	return reply, nil
}

// replaces reports whether one of the host's allocations is the successor of alloc.
func (l *Link) replaces(alloc object) (bool, error) {
	_, err := l.ownAlloc(text(alloc["NextAllocation"]))
	if !isForeign(err) {
		return err == nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, own := range l.allocs {
		if own.previous == text(alloc["ID"]) {
			return true, nil
		}
	}
	return false, nil
}

// rewriteAlloc removes what the host has no need to see, and routes artifacts and HTTP checks through hostd.
func (l *Link) rewriteAlloc(alloc object) error {
	delete(alloc, "Metrics") // it names the other nodes that the scheduler has considered
	group := groupOf(alloc)
	if group == nil {
		return nil
	}
	child(alloc["Job"])["TaskGroups"] = []any{group} // the other groups may be meant for other suppliers
	tasks, _ := group["Tasks"].([]any)
	for _, task := range tasks {
		refuseLeavingPaths(child(task))
		artifacts, _ := child(task)["Artifacts"].([]any)
		for _, artifact := range artifacts {
			l.rewriteArtifact(child(artifact))
		}
	}
	return l.rewriteChecks(alloc)
}

// groupOf returns an allocation's group in its job, or nil.
func groupOf(alloc object) object {
	groups, _ := list(child(alloc["Job"])["TaskGroups"]) // Nomad has validated the job
	for _, group := range groups {
		if text(group["Name"]) == text(alloc["TaskGroup"]) {
			return group
		}
	}
	return nil
}

// rewriteArtifact turns https://example.com/a.tgz into http://HOSTD/https/example.com/a.tgz. Nomad's client
// still verifies the checksum and unpacks the file.
func (l *Link) rewriteArtifact(artifact object) {
	if artifact == nil {
		return
	}
	source := text(artifact["GetterSource"])
	options := map[string]string{}
	for name, value := range child(artifact["GetterOptions"]) {
		options[name] = text(value)
	}
	if err := admission.CheckArtifact(source, options); err != nil {
		// The colon makes this an invalid URL, which the client quotes in the task's events.
		artifact["GetterSource"] = "Joule refuses this download: " + err.Error()
		return
	}
	scheme, rest, _ := strings.Cut(source, "://")
	artifact["GetterSource"] = fmt.Sprintf("http://%s/%s/%s", l.hostd, scheme, rest)
}
