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

var checkpointPattern = regexp.MustCompile(`^` + checkpointPrefix + `\d{8}T\d{6}\.\d{3}Z-L\d+\.tar\.gz$`)

// CheckpointName names the one archive that a lease may write. Later leases have greater names, also in
// another cluster, so a lost host that returns can't replace its successor's work.
func CheckpointName(opened time.Time, lease uint64) string {
	return fmt.Sprintf("%s%s-L%d.tar.gz", checkpointPrefix, opened.UTC().Format("20060102T150405.000Z"), lease)
}

// IsCheckpoint reports whether CheckpointName could have returned name.
func IsCheckpoint(name string) bool { return checkpointPattern.MatchString(name) }

// Grant is what the host of one lease may do. It reads In, writes Out, reads all checkpoints, and writes its own. It deletes no object.
type Grant struct {
	Areas         Areas
	OwnCheckpoint string
	Replaced      bool // Out belongs to the task's successor
}

// Sign builds and presigns the request that a host wants, or says why the host may not make it.
func (g *Grant) Sign(key *Key, wanted *joulev1.BucketRequest, now time.Time) (*joulev1.SignedBucketRequest, error) {
	at, granted := g.Areas[wanted.Area]
	if !granted {
		return nil, fmt.Errorf("area: the job has no bucket for %.20q", wanted.Area)
	}
	var r Request
	var err error
	switch wanted.Operation {
	case joulev1.BucketOperation_BUCKET_OPERATION_LIST, joulev1.BucketOperation_BUCKET_OPERATION_GET:
		r, err = readRequest(at, wanted)
	default:
		r, err = g.writeRequest(at, wanted)
	}
	if err != nil {
		return nil, fmt.Errorf("/%s: %w", wanted.Area, err)
	}
	r.Bucket = at.Bucket
	return &joulev1.SignedBucketRequest{Method: r.Method, Url: key.Presign(r, now), Headers: r.Headers, Prefix: at.Prefix}, nil
}

func readRequest(at Location, wanted *joulev1.BucketRequest) (Request, error) {
	if wanted.Area == Out {
		return Request{}, errors.New("can't be read")
	}
	if wanted.Operation == joulev1.BucketOperation_BUCKET_OPERATION_GET {
		if wanted.Area == Checkpoint && !IsCheckpoint(wanted.Name) {
			return Request{}, fmt.Errorf("%.100q isn't a checkpoint", wanted.Name)
		}
		return Request{Method: http.MethodGet, Object: at.Prefix + wanted.Name}, CheckName(wanted.Name)
	}
	query := url.Values{"list-type": {"2"}, "prefix": {at.Prefix}}
	if wanted.Area == Checkpoint {
		query.Set("prefix", at.Prefix+checkpointPrefix)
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
	case g.Replaced:
		return "", errors.New("the task is being replaced, and its successor writes the results")
	}
	target := Location{at.Bucket, at.Prefix + strings.ReplaceAll(wanted.Name, `\`, "/")}
	if in, has := g.Areas[In]; has && in.contains(target) {
		return "", fmt.Errorf("%.100q would replace the input", wanted.Name)
	}
	if saved, has := g.Areas[Checkpoint]; has && IsCheckpoint(strings.TrimPrefix(target.String(), saved.String())) {
		return "", fmt.Errorf("%.100q would replace a checkpoint", wanted.Name)
	}
	return at.Prefix + wanted.Name, CheckName(wanted.Name)
}
