package nomadadmin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/internal/admission"
	"github.com/joulecloud/joule/settlement/nomad"
)

// RestoreAlone restores what Save returned into a Nomad that has lost its state, beside a ledger that has moved on. A job
// goes on only if it isn't a batch job, and goesOn allows it. RestoreAlone returns the unfinished jobs that it has stopped,
// as NAMESPACE/JOB. The servers keep their management token. If the error wraps nomad.ErrUnreachable, the restore may have happened.
func (s *Servers) RestoreAlone(ctx context.Context, saved []byte, goesOn func(job nomad.JobID, keepsData bool, lost time.Time) (bool, error)) (stopped []string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	h, snapshot, err := s.open(saved)
	if err != nil {
		return nil, err
	}
	if err := s.awaitNomad(ctx); err != nil {
		return nil, fmt.Errorf("reach Nomad: %w", err)
	}
	started, err := s.startedAnew(ctx, h)
	if err != nil {
		return nil, err
	}
	if err := s.checkUnused(ctx); err != nil {
		return nil, err
	}
	token, err := s.Token()
	if err != nil {
		return nil, err
	}
	e := &editor{oldToken: h.Token, token: token, stoppedVersion: map[nomad.JobID]any{}}
	e.goesOn = func(job nomad.JobID, keepsData bool) (bool, error) { return goesOn(job, keepsData, started) }
	snapshot, err = rewrite(snapshot, e.edit)
	if err != nil {
		return nil, fmt.Errorf("read Nomad's snapshot: %w", err)
	}
	for _, job := range e.stopped {
		stopped = append(stopped, job.Namespace+"/"+job.ID)
	}
	h.Token = token
	if _, err := s.replace(ctx, h, snapshot); err != nil {
		return stopped, fmt.Errorf("%w: %w", nomad.ErrUnreachable, err)
	}
	_, _ = s.API.Raw().Write("/v1/system/reconcile/summaries", nil, nil, write(ctx)) // they only show counts of allocations
	return stopped, s.stopAgain(ctx, e.stopped)
}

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

// checkUnused refuses a Nomad with customers' jobs, secrets, API keys or variables, which a restore would destroy.
func (s *Servers) checkUnused(ctx context.Context) error {
	const refusal = "it would destroy the %s %q in the namespace %q: remove that first"
	everywhere := query(ctx)
	everywhere.Namespace = api.AllNamespacesNamespace
	jobs, _, err := s.API.Jobs().List(everywhere)
	if err != nil {
		return fmt.Errorf("list Nomad's jobs: %w", err)
	}
	for _, job := range jobs {
		if job.Namespace != nomad.TestCustomer && (nomad.JobID{Namespace: job.Namespace, ID: job.ID}) != ownProbe {
			return fmt.Errorf(refusal, "job", job.ID, job.Namespace)
		}
	}
	variables, _, err := s.API.Variables().List(everywhere)
	if err != nil {
		return fmt.Errorf("list Nomad's variables: %w", err)
	}
	for _, v := range variables {
		isServers := strings.HasPrefix(v.Path, "joule/") && !strings.HasPrefix(v.Path, nomad.SecretsPath) && !strings.HasPrefix(v.Path, "joule/keys/")
		if !isServers {
			return fmt.Errorf(refusal, "variable", v.Path, v.Namespace)
		}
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
		return time.Time{}, errors.New("this Nomad hasn't lost its state since the backup was made, or is still starting")
	}
	return time.Unix(0, slices.Min(created)), nil
}

// The kinds of records in Nomad's state. A job comes before the records that name it.
const jobKind, evaluationKind, allocationKind, versionKind, deploymentKind, tokenKind, serviceKind = 1, 3, 4, 9, 10, 12, 21

// editor stops jobs in a snapshot. After the restore it would be too late, because hosts start restored allocations at once.
type editor struct {
	oldToken, token string
	goesOn          func(job nomad.JobID, keepsData bool) (bool, error)

	stoppedVersion map[nomad.JobID]any // nil: the job goes on
	stopped        []nomad.JobID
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
		var err error
		switch {
		case kind == jobKind && record["Stop"] == false && jobIn(record, "ID") != ownProbe:
			err = e.editJob(record)
		case kind == versionKind && record["Version"] == e.stoppedVersion[jobIn(record, "ID")]: // a second copy of the job
			record["Stop"], record["Status"] = true, "dead"
		case kind == tokenKind && record["SecretID"] == e.oldToken:
			record["SecretID"] = e.token
		case slices.Contains([]byte{evaluationKind, allocationKind, deploymentKind, serviceKind}, kind) && e.stoppedVersion[jobIn(record, "JobID")] != nil:
			continue
		default:
			out.Write(state[begin:decoder.NumBytesRead()])
			continue
		}
		if err != nil {
			return nil, err
		}
		out.WriteByte(kind)
		if err := codec.NewEncoder(out, handle).Encode(record); err != nil {
			return nil, err
		}
	}
	return out.Bytes(), nil
}

// editJob stops every batch job, because the ledger doesn't show whether it has done its work since, or a schedule was ended.
func (e *editor) editJob(job map[string]any) error {
	id := jobIn(job, "ID")
	isBatch := job["Type"] == api.JobTypeBatch || job["Type"] == api.JobTypeSysbatch
	if !isBatch {
		meta, _ := job["Meta"].(map[string]any)
		goesOn, err := e.goesOn(id, meta[admission.GuardMeta] == "true")
		if goesOn || err != nil {
			return err
		}
	}
	if !isBatch || job["Status"] != "dead" {
		e.stopped = append(e.stopped, id)
	}
	e.stoppedVersion[id] = job["Version"]
	job["Stop"], job["Status"] = true, "dead"
	return nil
}

func jobIn(record map[string]any, field string) nomad.JobID {
	namespace, _ := record["Namespace"].(string)
	id, _ := record[field].(string)
	return nomad.JobID{Namespace: namespace, ID: id}
}
