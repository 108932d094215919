package runs

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"github.com/hashicorp/nomad/api"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
)

// A record's path is joule/runs/LABEL/NAME/ID, so that a list of paths finds the runs of a label or a name.
// LABEL and NAME are hashes, since a path allows few characters.
const recordsPath = "joule/runs/"

const (
	// packedJobBytesMax leaves half of a variable's 64 KiB for the rest of the record.
	packedJobBytesMax = 30 << 10
	jobBytesMax       = 256 << 10
	// cachedBytesMax bounds the records in a server's memory.
	cachedBytesMax = 32 << 20
)

func hash(text string) string { return fmt.Sprintf("%.8x", sha256.Sum256([]byte(text))) }

func labelPath(label string) string { return recordsPath + hash(label) + "/" }

func jobPath(job string) string { return labelPath(nomad.LabelOf(job)) + hash(path.Base(job)) + "/" }

var plainID = regexp.MustCompile(`^[a-z0-9]{8,32}$`)

func recordPath(job, id string) string {
	if !plainID.MatchString(id) { // of a hand-written job
		id = hash(id)
	}
	return jobPath(job) + id
}

// record is a stored run. Those in the cache are never changed.
type record struct {
	run        *joulev1.Run
	packedJob  string // gzip, in base64; "": the job is too large
	settled    bool   // the run has ended, and its charges are final
	isDetached bool
	index      uint64 // of its variable; 0: it isn't stored yet
}

func packJob(job *api.Job) string {
	text, err := json.Marshal(job)
	if err != nil || len(text) > jobBytesMax {
		return ""
	}
	var packed bytes.Buffer
	zipped := gzip.NewWriter(&packed)
	_, _ = zipped.Write(text) // a buffer takes every write
	_ = zipped.Close()
	if base64.StdEncoding.EncodedLen(packed.Len()) > packedJobBytesMax {
		return ""
	}
	return base64.StdEncoding.EncodeToString(packed.Bytes())
}

// nomadJob returns the job as JSON, or "".
func (r *record) nomadJob() string {
	zipped, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, strings.NewReader(r.packedJob)))
	if err != nil {
		return ""
	}
	text, err := io.ReadAll(io.LimitReader(zipped, jobBytesMax))
	if err != nil {
		return ""
	}
	return string(text)
}

// mounts returns those of the run's job. The record may be nil.
func (r *record) mounts() volume.Mounts {
	if r == nil {
		return nil
	}
	var job struct{ Meta map[string]string }
	_ = json.Unmarshal([]byte(r.nomadJob()), &job)         // a record without its job names no volume
	mounts, _ := volume.ParseMounts(job.Meta[volume.Meta]) // admission has checked them
	return mounts
}

// mayHaveOldDetail reports whether a task event may have changed the run's detail: the progress of a start, or a warning
// of --stop-idle. A list of runs doesn't look for new details, but shows no warning that was withdrawn.
func (r *record) mayHaveOldDetail(isWatched bool) bool {
	if r.run.State != joulev1.RunRunning {
		return isWatched && r.run.State == joulev1.RunWaiting
	}
	if !isWatched {
		return r.run.Detail != ""
	}
	var job api.Job
	err := json.Unmarshal([]byte(r.nomadJob()), &job)
	return err != nil || nomad.NeedsOfRun(&job).StopIdle > 0 // a large job isn't stored
}

// store reads and writes records. It caches them, since a list of variables lacks their content.
type store struct {
	nomad *api.Client

	mu          sync.Mutex
	cached      map[string]*record // by namespace and path
	cachedBytes int
}

func query(ctx context.Context, namespace string) *api.QueryOptions {
	return (&api.QueryOptions{Namespace: namespace}).WithContext(ctx)
}

func write(ctx context.Context, namespace string) *api.WriteOptions {
	return (&api.WriteOptions{Namespace: namespace}).WithContext(ctx)
}

func (s *store) list(ctx context.Context, namespace, prefix string) ([]*api.VariableMetadata, error) {
	entries, _, err := s.nomad.Variables().PrefixList(prefix, query(ctx, namespace))
	return entries, nomadError(err)
}

// get returns a listed record; nil if it is gone or unreadable.
func (s *store) get(ctx context.Context, entry *api.VariableMetadata) (*record, error) {
	s.mu.Lock()
	rec := s.cached[entry.Namespace+" "+entry.Path]
	s.mu.Unlock()
	if rec != nil && rec.index == entry.ModifyIndex {
		return rec, nil
	}
	return s.fetch(ctx, entry.Namespace, entry.Path)
}

// fetch is get without the cache.
func (s *store) fetch(ctx context.Context, namespace, path string) (*record, error) {
	var v api.Variable // Variables().Read would report a refused token as a missing variable
	_, err := s.nomad.Raw().Query("/v1/var/"+path, &v, query(ctx, namespace))
	if statusOf(err) == http.StatusNotFound {
		return nil, nil
	}
	if err != nil {
		return nil, nomadError(err)
	}
	rec := &record{run: &joulev1.Run{}, packedJob: v.Items["job"], settled: v.Items["settled"] == "true", index: v.ModifyIndex}
	rec.isDetached = v.Items["detached"] == "true"
	if (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal([]byte(v.Items["run"]), rec.run) != nil {
		return nil, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cached == nil || s.cachedBytes > cachedBytesMax {
		s.cached, s.cachedBytes = map[string]*record{}, 0
	}
	s.cached[namespace+" "+path] = rec
	s.cachedBytes += len(v.Items["run"]) + len(rec.packedJob)
	return rec, nil
}

var errConflict = errors.New("another server has changed the record")

// put stores a record, unless it has changed since it was read.
func (s *store) put(ctx context.Context, namespace string, rec *record) error {
	text, err := protojson.Marshal(rec.run)
	if err != nil {
		return err
	}
	v := &api.Variable{Namespace: namespace, Path: recordPath(rec.run.Name, rec.run.Id), ModifyIndex: rec.index,
		Items: api.VariableItems{"run": string(text), "job": rec.packedJob, "settled": strconv.FormatBool(rec.settled)}}
	v.Items["detached"] = strconv.FormatBool(rec.isDetached)
	_, _, err = s.nomad.Variables().CheckedUpdate(v, write(ctx, namespace))
	if errors.As(err, new(api.ErrCASConflict)) {
		return errConflict
	}
	return nomadError(err)
}

// remove deletes a listed variable, unless it has changed since.
func (s *store) remove(ctx context.Context, entry *api.VariableMetadata) error {
	_, err := s.nomad.Variables().CheckedDelete(entry.Path, entry.ModifyIndex, write(ctx, entry.Namespace))
	if errors.As(err, new(api.ErrCASConflict)) {
		return nil
	}
	return nomadError(err)
}

func statusOf(err error) int {
	if answer, ok := errors.AsType[api.UnexpectedResponseError](err); ok {
		return answer.StatusCode()
	}
	return 0
}

func nomadError(err error) error {
	switch {
	case err == nil:
		return nil
	case statusOf(err) == http.StatusForbidden:
		return fmt.Errorf("%w: the operator must grant it the variables at %s* (docs/guides/operator/nomad.md)", nomad.ErrForbidden, recordsPath)
	}
	return fmt.Errorf("%w: the records of runs: %w", nomad.ErrUnreachable, err)
}
