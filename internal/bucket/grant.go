package bucket

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Limits.
const (
	BatchMax     = 256 // requests in one call of SignBucketRequests
	PartsMax     = 10_000
	BodyBytesMax = 64 << 20
)

const checkpointPrefix = "checkpoint-"

const archiveStem = `^` + checkpointPrefix + `\d{8}T\d{6}\.\d{3}Z-L\d+`

var (
	checkpointPattern = regexp.MustCompile(archiveStem + `\.tar\.gz$`)
	savedOutPattern   = regexp.MustCompile(archiveStem + `\.out-[ab]\.tar\.gz$`)
)

// CheckpointName names the one archive that a lease may write. Later leases have greater names, also in
// another cluster, so a lost host that returns can't replace its successor's work.
func CheckpointName(opened time.Time, lease uint64) string {
	return fmt.Sprintf("%s%s-L%d.tar.gz", checkpointPrefix, opened.UTC().Format("20060102T150405.000Z"), lease)
}

// IsCheckpoint reports whether CheckpointName could have returned name.
func IsCheckpoint(name string) bool { return checkpointPattern.MatchString(name) }

// SavedOutName names one of the two archives of /out that go with a checkpoint's archive. slot is "out-a" or "out-b".
func SavedOutName(checkpoint, slot string) string {
	return strings.TrimSuffix(checkpoint, ".tar.gz") + "." + slot + ".tar.gz"
}

// IsSavedOut reports whether name is that of an archive of /out.
func IsSavedOut(name string) bool { return savedOutPattern.MatchString(name) }

func isArchive(name string) bool { return IsCheckpoint(name) || IsSavedOut(name) }

// Grant is what the host of one lease may do. It reads In, writes and deletes in Out, reads all checkpoints, and writes its own.
type Grant struct {
	Areas         Areas
	OwnCheckpoint string
	Replaced      bool // Out belongs to the task's successor

	// Guards returns those of an area's bucket, or why nothing may be signed for it. With nil, there are none.
	Guards func(at Location, isWritten bool) (Guards, error)
	// SendsGuards is false for a host of release 0.6 or older.
	SendsGuards bool
}

// Sign builds and presigns the request that a host wants, or says why the host may not make it.
func (g *Grant) Sign(key *Key, wanted *joulev1.BucketRequest, now time.Time) (*joulev1.SignedBucketRequest, error) {
	at, granted := g.Areas[wanted.Area]
	if wanted.Area == SavedOut {
		at, granted = g.Areas[Checkpoint]
	}
	if !granted {
		return nil, fmt.Errorf("area: the job has no bucket for %.20q", wanted.Area)
	}
	var r Request
	var err error
	switch wanted.Operation {
	case joulev1.BucketOperation_BUCKET_OPERATION_LIST, joulev1.BucketOperation_BUCKET_OPERATION_GET:
		r, err = g.readRequest(at, wanted)
	default:
		r, err = g.writeRequest(at, wanted)
	}
	if err == nil && g.Guards != nil {
		r, err = g.guard(r, at, wanted.Area != In)
	}
	if err != nil {
		return nil, fmt.Errorf("/%s: %w", wanted.Area, err)
	}
	r.Bucket = at.Bucket
	return &joulev1.SignedBucketRequest{Method: r.Method, Url: key.Presign(r, now), Headers: r.Headers, Prefix: at.Prefix}, nil
}

// guard refuses an older host at its first request, so that no command runs whose results can't be stored.
func (g *Grant) guard(r Request, at Location, isWritten bool) (Request, error) {
	guards, err := g.Guards(at, isWritten)
	if errors.Is(err, ErrUnreachable) && !isWritten && g.SendsGuards { // reads need no probe if they have all their guards
		return Guards{prefix: true, host: true}.Add(r), nil
	}
	if err != nil {
		return Request{}, fmt.Errorf("the servers' probe of %s: %w", at, err)
	}
	if guards.AreNeeded() && !g.SendsGuards {
		return Request{}, fmt.Errorf("%w on the host", ErrUpgrade)
	}
	return guards.Add(r), nil
}

func (g *Grant) readRequest(at Location, wanted *joulev1.BucketRequest) (Request, error) {
	isGet := wanted.Operation == joulev1.BucketOperation_BUCKET_OPERATION_GET
	if wanted.Area == SavedOut || wanted.Area == Out && isGet && wanted.Name != UnfinishedFile {
		return Request{}, errors.New("can't be read")
	}
	if isGet {
		if wanted.Area == Checkpoint && !isArchive(wanted.Name) {
			return Request{}, fmt.Errorf("%.100q isn't a checkpoint", wanted.Name)
		}
		return Request{Method: http.MethodGet, Object: at.Prefix + wanted.Name}, CheckName(wanted.Name)
	}
	query := url.Values{"list-type": {"2"}, "prefix": {at.Prefix}}
	if wanted.Area == Checkpoint {
		query.Set("prefix", at.Prefix+checkpointPrefix)
	}
	if wanted.Area == Out {
		query.Set("prefix", at.Prefix+markerPrefix)
	}
	if wanted.Area == In && g.SendsGuards { // XML can't hold control characters, but older hosts don't decode keys
		query.Set("encoding-type", "url")
	}
	if wanted.ContinuationToken != "" {
		query.Set("continuation-token", wanted.ContinuationToken)
	}
	return Request{Method: http.MethodGet, Query: query}, nil
}

func (g *Grant) writeRequest(at Location, wanted *joulev1.BucketRequest) (Request, error) {
	object, err := g.writableObject(at, wanted)
	if err != nil {
		return Request{}, err
	}
	if wanted.Length > BodyBytesMax {
		return Request{}, fmt.Errorf("length: want at most %d, got %d", BodyBytesMax, wanted.Length)
	}
	length := map[string]string{"content-length": fmt.Sprint(wanted.Length)}
	upload := url.Values{"uploadId": {wanted.UploadId}}
	r := Request{Object: object, Query: upload}
	switch wanted.Operation {
	case joulev1.BucketOperation_BUCKET_OPERATION_PUT:
		return Request{Method: http.MethodPut, Object: object, Headers: length}, nil
	case joulev1.BucketOperation_BUCKET_OPERATION_DELETE:
		if wanted.Area != Out {
			return Request{}, errors.New("can't be deleted")
		}
		return Request{Method: http.MethodDelete, Object: object}, nil
	case joulev1.BucketOperation_BUCKET_OPERATION_START_UPLOAD:
		return Request{Method: http.MethodPost, Object: object, Query: url.Values{"uploads": {""}}}, nil
	case joulev1.BucketOperation_BUCKET_OPERATION_PUT_PART:
		if wanted.PartNumber < 1 || wanted.PartNumber > PartsMax {
			return Request{}, fmt.Errorf("part_number: want 1 to %d, got %d", PartsMax, wanted.PartNumber)
		}
		upload.Set("partNumber", fmt.Sprint(wanted.PartNumber))
		r.Method, r.Headers = http.MethodPut, length
	case joulev1.BucketOperation_BUCKET_OPERATION_COMPLETE_UPLOAD:
		r.Method = http.MethodPost
	case joulev1.BucketOperation_BUCKET_OPERATION_ABORT_UPLOAD:
		r.Method = http.MethodDelete
	default:
		return Request{}, fmt.Errorf("operation: %v is unknown", wanted.Operation)
	}
	if strings.TrimSpace(wanted.UploadId) == "" { // a server would take an abort for the deletion of the object
		return Request{}, errors.New("upload_id: required")
	}
	return r, nil
}

// writableObject returns the key that a request writes. The input and the checkpoints may lie below Out, and are closed to it.
func (g *Grant) writableObject(at Location, wanted *joulev1.BucketRequest) (string, error) {
	switch {
	case wanted.Area == In:
		return "", errors.New("can't be written")
	case wanted.Area == Checkpoint:
		return at.Prefix + g.OwnCheckpoint, nil
	case wanted.Area == SavedOut:
		name := SavedOutName(g.OwnCheckpoint, wanted.Name)
		if !IsSavedOut(name) {
			return "", fmt.Errorf(`name: want "out-a" or "out-b", got %.100q`, wanted.Name)
		}
		return at.Prefix + name, nil
	case g.Replaced:
		return "", errors.New("the task is being replaced, and its successor writes the results")
	}
	target := Location{at.Bucket, at.Prefix + strings.ReplaceAll(wanted.Name, `\`, "/")}
	if in, has := g.Areas[In]; has && in.contains(target) {
		return "", fmt.Errorf("%.100q would replace the input", wanted.Name)
	}
	if saved, has := g.Areas[Checkpoint]; has && isArchive(strings.TrimPrefix(target.String(), saved.String())) {
		return "", fmt.Errorf("%.100q would replace a checkpoint", wanted.Name)
	}
	return at.Prefix + wanted.Name, CheckName(wanted.Name)
}
