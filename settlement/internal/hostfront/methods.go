package hostfront

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// method says how the front handles one of Nomad's RPC methods.
type method struct {
	// check refuses a request, or removes from it what a host may not set. nil: every request passes.
	check func(*Link, object) error
	// call sends the request to Nomad and edits the reply. nil: the reply passes unread.
	call func(*Link, object) (object, error)

	maxBytes   int  // of a request; 0: requestBytesMax
	writesNode bool // it counts against nodeWritesPerSecond
}

// methods are the calls that a host may make: those of Nomad's clients from 1.6 to 2.0, without the ones
// for CSI, Vault and Consul.
var methods = map[string]method{
	"Status.Ping": {},

	"Node.Register":        {call: (*Link).register, maxBytes: 256 << 10, writesNode: true},
	"Node.UpdateStatus":    {call: (*Link).heartbeat},
	"Node.UpdateDrain":     {check: (*Link).checkDrain, writesNode: true},
	"Node.EmitEvents":      {check: (*Link).checkEvents, maxBytes: 64 << 10, writesNode: true},
	"Node.GetNode":         {check: (*Link).checkNodeID},
	"Node.GetClientAllocs": {check: (*Link).checkNodeID, call: (*Link).getClientAllocs},

	"Node.UpdateAlloc":     {check: (*Link).checkAllocUpdates, maxBytes: 8 << 20},
	"Alloc.GetAllocs":      {call: (*Link).getAllocs},
	"Alloc.GetAlloc":       {call: (*Link).getAlloc},
	"Alloc.SignIdentities": {check: (*Link).checkIdentities},

	"ServiceRegistration.Upsert":     {check: (*Link).checkServices},
	"ServiceRegistration.DeleteByID": {check: (*Link).checkServiceID},

	// Templates make these calls with their task's identity.
	"ServiceRegistration.GetService": {check: (*Link).checkWorkload},
	"ServiceRegistration.List":       {check: (*Link).checkWorkload},
	"Variables.Read":                 {check: (*Link).checkWorkload},
	"Variables.List":                 {check: (*Link).checkWorkload},

	// The client looks up what the caller of logs or exec may do. Nomad answers only about the token in the request.
	"ACL.WhoAmI":           {check: (*Link).askLeader, call: (*Link).whoAmI},
	"ACL.GetPolicies":      {check: (*Link).askLeader},
	"ACL.GetRolesByID":     {},
	"ACL.GetClaimPolicies": {},
}

// Nomad's client recognises these errors by their text.
var (
	errDenied = nomadError("Permission denied")
	errNoNode = nomadError("node not found") // the client then registers again
)

// forbidden makes a Nomad client answer a call of its own API, as at a task's secrets/api.sock, with status 403
// and the rest of the text. Any other error is a 500 there.
const forbidden = "RPC Error:: 403,"

func denied(format string, args ...any) error {
	return fmt.Errorf(forbidden+"%w by Joule: %s", errDenied, fmt.Sprintf(format, args...))
}

// isForeign reports whether a check has found that an object isn't the host's, rather than failed to find out.
func isForeign(err error) bool {
	return errors.Is(err, errDenied) || errors.Is(err, errNoNode)
}

// uuid matches the one spelling of an ID that the front accepts. Nomad also finds objects by others.
var uuid = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// lookUp reads from Nomad's leader with this server's token.
func (l *Link) lookUp(method string, request object) (object, error) {
	request["AuthToken"] = l.front.nomad.Token()
	reply, err := l.nomad.query(method, request)
	if errors.As(err, new(nomadError)) { // a new error, so that isForeign is false for it
		return nil, nomadError(fmt.Sprintf("Joule's server can't call %s: %v", method, err))
	}
	return reply, err
}

// askLeader keeps a follower from answering, which may not know a new token yet. The client would cache that answer.
func (*Link) askLeader(request object) error {
	request["AllowStale"] = false
	return nil
}

// whoAmI leaves out the times of a task's identity, which Nomad has checked. Nomad 1.6 encodes them in a way
// that later clients can't read, so their templates would get no variables.
func (l *Link) whoAmI(request object) (object, error) {
	reply, err := l.nomad.query("ACL.WhoAmI", request)
	claims := child(child(reply["Identity"])["Claims"])
	delete(claims, "NotBefore")
	delete(claims, "IssuedAt")
	return reply, err
}

// serviceID matches the ID of a service registration, which starts with that of its allocation.
var serviceID = regexp.MustCompile(`^_nomad-task-(.{36})-`)

func allocOfService(id any) string {
	match := serviceID.FindStringSubmatch(text(id))
	if match == nil {
		return ""
	}
	return match[1]
}

func (l *Link) checkServices(request object) error {
	services, err := list(request["Services"])
	if err != nil {
		return err
	}
	for _, service := range services {
		id := allocOfService(service["ID"])
		alloc, err := l.ownAlloc(id)
		if err != nil {
			return err
		}
		if text(service["AllocID"]) != id || text(service["NodeID"]) != alloc.node ||
			text(service["Namespace"]) != alloc.namespace || text(service["JobID"]) != alloc.job {
			return denied("the service doesn't match allocation %s", id)
		}
	}
	return nil
}

func (l *Link) checkServiceID(request object) error {
	return l.checkOwnOrGone(allocOfService(request["ID"]))
}

var compactJWT = regexp.MustCompile(`^[\w-]+\.[\w-]+\.[\w-]+$`)

// checkWorkload accepts only the identity of one of the node's tasks, within that task's namespace. Nomad
// verifies the signature. A host also sees the ACL tokens of those who read its tasks' logs, and Nomad 1.6
// lets a node's secret read everything, so neither of those may pass.
func (l *Link) checkWorkload(request object) error {
	token := text(request["AuthToken"])
	if !compactJWT.MatchString(token) {
		return denied("this call needs a task's workload identity")
	}
	var claims struct {
		Alloc string `json:"nomad_allocation_id"`
	}
	payload, err := base64.RawURLEncoding.DecodeString(strings.Split(token, ".")[1])
	if err != nil || json.Unmarshal(payload, &claims) != nil {
		return denied("the workload identity is malformed")
	}
	alloc, err := l.ownAlloc(claims.Alloc)
	if err != nil {
		return err
	}
	if namespace := text(request["Namespace"]); namespace != "" && namespace != alloc.namespace {
		return denied("allocation %s is not in namespace %.64q", claims.Alloc, namespace)
	}
	request["Namespace"] = alloc.namespace
	return nil
}
