package nomadadmin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/internal/admission"
	"github.com/joulecloud/joule/settlement/nomad"
)

// RunningAt returns the jobs that had a task at some time, each with the start of its oldest such task.
type RunningAt = func(time.Time) (map[nomad.JobID]time.Time, error)

// RestoreAlone restores what Save returned at savedAt into a Nomad that has lost its state, beside a ledger that has moved on.
// It returns the unfinished jobs that don't go on, as NAMESPACE/JOB. The servers keep their management token.
// If the error wraps nomad.ErrUnreachable, the restore may have happened.
func (s *Servers) RestoreAlone(ctx context.Context, saved []byte, savedAt time.Time, runningAt RunningAt) (ended []string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	h, snapshot, err := s.open(saved)
	if err != nil {
		return nil, err
	}
	if err := s.awaitNomad(ctx); err != nil {
		return nil, fmt.Errorf("%w: %w", nomad.ErrUnreachable, err)
	}
	started, err := s.startedAnew(ctx, h)
	if err != nil {
		return nil, err
	}
	running, err := runningAt(started)
	if err != nil {
		return nil, err
	}
	own, _, err := s.API.ACLTokens().Self(query(ctx))
	if err != nil {
		return nil, fmt.Errorf("read Nomad's management token: %w", err)
	}
	e := &editor{oldToken: h.Token, token: own, savedAt: savedAt, running: running, stoppedVersion: map[nomad.JobID]any{}}
	snapshot, err = rewrite(snapshot, e.edit)
	if err != nil {
		return nil, fmt.Errorf("read Nomad's snapshot: %w", err)
	}
	if e.hasOwnToken { // its newer key comes from a rotation
		return nil, errNotLost
	}
	if err := s.checkUnused(ctx); err != nil {
		return nil, err
	}
	h.Token = own.SecretID
	if _, err := s.replace(ctx, h, snapshot); err != nil {
		return e.ended(), fmt.Errorf("%w: %w", nomad.ErrUnreachable, err)
	}
	_, _ = s.API.Raw().Write("/v1/system/reconcile/summaries", nil, nil, write(ctx)) // they only show counts of allocations
	return e.ended(), s.stopAgain(ctx, e.stopped)
}

var errNotLost = errors.New("this Nomad hasn't lost its state since the backup was made, or is still starting")

// stopAgain dates the jobs' stops. Nomad would otherwise take them for stopped since their submission, and forget them within minutes.
func (s *Servers) stopAgain(ctx context.Context, jobs []nomad.JobID) error {
	for _, job := range jobs {
		options := write(ctx)
		options.Namespace = job.Namespace
		if _, _, err := s.API.Jobs().Deregister(job.ID, false, options); err != nil {
			return fmt.Errorf("%w: its state is restored, but it may soon forget the stopped jobs: %w", nomad.ErrUnreachable, err)
		}
	}
	return nil
}

// ownProbe is the job that the servers submit by themselves.
var ownProbe = nomad.JobID{Namespace: api.DefaultNamespace, ID: probeJob}

func isOwn(job nomad.JobID) bool { return job.Namespace == nomad.TestCustomer || job == ownProbe }

// checkUnused refuses a Nomad with customers' live jobs, secrets, API keys or variables, which a restore would destroy.
func (s *Servers) checkUnused(ctx context.Context) error {
	var used []string
	everywhere := query(ctx)
	everywhere.Namespace = api.AllNamespacesNamespace
	jobs, _, err := s.API.Jobs().List(everywhere)
	if err != nil {
		return fmt.Errorf("list Nomad's jobs: %w", err)
	}
	for _, job := range jobs {
		if job.Status != "dead" && !isOwn(nomad.JobID{Namespace: job.Namespace, ID: job.ID}) {
			used = append(used, fmt.Sprintf("the job %q of %s", job.ID, job.Namespace))
		}
	}
	variables, _, err := s.API.Variables().List(everywhere)
	if err != nil {
		return fmt.Errorf("list Nomad's variables: %w", err)
	}
	for _, v := range variables {
		isServers := strings.HasPrefix(v.Path, "joule/") && !strings.HasPrefix(v.Path, nomad.SecretsPath) && !strings.HasPrefix(v.Path, "joule/keys/")
		if !isServers {
			used = append(used, fmt.Sprintf("the variable %q of %s", v.Path, v.Namespace))
		}
	}
	if len(used) > 0 {
		const namedMax = 20
		return fmt.Errorf("it would destroy what customers have made since Nomad started anew (%d in all): %s. Stop those jobs, and remove those variables",
			len(used), strings.Join(used[:min(len(used), namedMax)], ", "))
	}
	return nil
}

// startedAnew returns when Nomad began without the saved state. Its first leader has then created a key.
func (s *Servers) startedAnew(ctx context.Context, saved header) (time.Time, error) {
	keys, _, err := s.API.Keyring().List(query(ctx))
	if err != nil {
		return time.Time{}, fmt.Errorf("read Nomad's keyring: %w", err)
	}
	var created []int64
	for _, key := range keys {
		if !slices.ContainsFunc(saved.RootKeys, func(old rootKey) bool { return old.Meta.KeyID == key.KeyID }) {
			created = append(created, key.CreateTime)
		}
	}
	if len(created) == 0 {
		return time.Time{}, errNotLost
	}
	return time.Unix(0, slices.Min(created)), nil
}

// The kinds of records in Nomad's state. A job comes before the records that name it.
const jobKind, evaluationKind, allocationKind, versionKind, deploymentKind, tokenKind, serviceKind = 1, 3, 4, 9, 10, 12, 21

// editor stops jobs in a snapshot. After the restore it would be too late, because hosts start restored allocations at once.
type editor struct {
	oldToken string
	token    *api.ACLToken // the servers' own, in the present Nomad
	savedAt  time.Time
	running  map[nomad.JobID]time.Time // when Nomad started anew; edit removes the snapshot's jobs, unless they are stopped there

	hasOwnToken    bool
	stoppedVersion map[nomad.JobID]any // nil: the job goes on
	stopped        []nomad.JobID
}

// ended returns the jobs that edit has stopped, and those that were running but are newer than the snapshot.
func (e *editor) ended() (names []string) {
	for _, job := range slices.AppendSeq(slices.Clone(e.stopped), maps.Keys(e.running)) {
		if !isOwn(job) {
			names = append(names, job.Namespace+"/"+job.ID)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// edit returns the edited state, which is a header and then pairs of a kind and a record, in MessagePack.
func (e *editor) edit(state []byte) ([]byte, error) {
	handle := &codec.MsgpackHandle{}
	handle.RawToString, handle.MapType = true, reflect.TypeFor[map[string]any]()
	decoder := codec.NewDecoderBytes(state, handle)
	if err := decoder.Decode(new(any)); err != nil {
		return nil, err
	}
	out := bytes.NewBuffer(slices.Clone(state[:decoder.NumBytesRead()]))
	for decoder.NumBytesRead() < len(state) {
		begin := decoder.NumBytesRead()
		var kind byte
		var value any
		if err := errors.Join(decoder.Decode(&kind), decoder.Decode(&value)); err != nil {
			return nil, err
		}
		record, _ := value.(map[string]any)
		e.hasOwnToken = e.hasOwnToken || kind == tokenKind && record["AccessorID"] == e.token.AccessorID
		switch {
		case kind == jobKind && record["Stop"] == false && jobIn(record, "ID") != ownProbe:
			e.editJob(record)
		case kind == versionKind && record["Version"] == e.stoppedVersion[jobIn(record, "ID")]: // a second copy of the job
			record["Stop"], record["Status"] = true, "dead"
		case kind == tokenKind && record["SecretID"] == e.oldToken:
			record["SecretID"] = e.token.SecretID
		case slices.Contains([]byte{evaluationKind, allocationKind, deploymentKind, serviceKind}, kind) && e.stoppedVersion[jobIn(record, "JobID")] != nil:
			continue
		default:
			out.Write(state[begin:decoder.NumBytesRead()])
			continue
		}
		out.WriteByte(kind)
		if err := codec.NewEncoder(out, handle).Encode(record); err != nil {
			return nil, err
		}
	}
	return out.Bytes(), nil
}

// editJob stops every batch job, because the ledger doesn't show whether it has done its work since, or a schedule was ended.
// It stops a service that had no task, since its customer may have stopped it. It stops a database whose tasks are all newer
// than the snapshot: after an upgrade, the saved job would silently serve older data.
func (e *editor) editJob(job map[string]any) {
	id := jobIn(job, "ID")
	since, wasRunning := e.running[id]
	delete(e.running, id)
	meta, _ := job["Meta"].(map[string]any)
	mayHaveOtherData := meta[admission.GuardMeta] == "true" && since.After(e.savedAt)
	isBatch := job["Type"] == api.JobTypeBatch || job["Type"] == api.JobTypeSysbatch
	if !isBatch && wasRunning && !mayHaveOtherData {
		return
	}
	if !isBatch || wasRunning || job["Status"] != "dead" {
		e.stopped = append(e.stopped, id)
	}
	e.stoppedVersion[id] = job["Version"]
	job["Stop"], job["Status"] = true, "dead"
}

func jobIn(record map[string]any, field string) nomad.JobID {
	namespace, _ := record["Namespace"].(string)
	id, _ := record[field].(string)
	return nomad.JobID{Namespace: namespace, ID: id}
}
