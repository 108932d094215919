package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/driver/dirstream"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/presigned"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// The calls of S3's API. The customer chooses the server, so every answer has a bound.
const tagBytesMax = 128 // of an ETag

// client makes those calls for a run.
type client struct {
	*presigned.Client
	run *Run
}

func newClient(ctx context.Context, r *Run) *client {
	sign := func(ctx context.Context, requests []*joulev1.BucketRequest) (*joulev1.SignBucketRequestsResponse, error) {
		encoded, err := proto.Marshal(&joulev1.BucketRequests{Requests: requests, SendsSignedHeaders: true})
		if err != nil {
			return nil, err
		}
		return r.Sign(ctx, encoded)
	}
	link := presigned.Link{Transport: r.Transport, Bandwidth: r.Bandwidth,
		Delayed: func(since time.Time, cause error) { r.reporter.delayed(ctx, "your bucket", since, cause) }}
	return &client{presigned.NewClient(ctx, link, sign), r}
}

// object is a key below the prefix of an area.
type object struct{ area, name string }

func (o object) request(operation joulev1.BucketOperation) *joulev1.BucketRequest {
	return &joulev1.BucketRequest{Area: o.area, Name: o.name, Operation: operation}
}

// listed is an object in a listing, without the area's prefix in its key.
type listed = bucket.Object

// list visits an area's objects in the bucket's order.
func (c *client) list(ctx context.Context, area string, visit func(listed) error) error {
	token, count := "", 0
	for {
		page, err := c.listPage(ctx, area, token)
		if err != nil {
			return err
		}
		count += max(len(page.Contents), 1)
		if count > dirstream.MaxEntries {
			return presigned.Final(dirstream.ErrTooLarge)
		}
		for _, o := range page.Contents {
			if err := visit(o); err != nil {
				return err
			}
		}
		if !page.IsTruncated {
			return nil
		}
		token = page.NextContinuationToken
	}
}

func (c *client) listPage(ctx context.Context, area, token string) (page bucket.Listing, err error) {
	request := &joulev1.BucketRequest{Area: area, Operation: joulev1.BucketOperation_BUCKET_OPERATION_LIST, ContinuationToken: token}
	err = c.Do(ctx, presigned.Call{Request: request, Receive: func(resp *http.Response, prefix string) (err error) {
		page, err = bucket.ReadListing(resp.Body)
		if err != nil {
			return err
		}
		if page.IsTruncated && page.NextContinuationToken == "" {
			return presigned.Finalf("the bucket's listing is cut short: its server must support ListObjectsV2")
		}
		for i, o := range page.Contents {
			name, inside := strings.CutPrefix(o.Key, prefix)
			if !inside || o.Size < 0 || o.Size > dirstream.MaxBytes || len(o.ETag) > tagBytesMax {
				return presigned.Finalf("the bucket lists %.100q with %d bytes: want a key below %q, and at most %d GiB", o.Key, o.Size, prefix, dirstream.MaxBytes>>30)
			}
			page.Contents[i].Key = name
			// SeaweedFS's token is the last key, unencoded. With a replaced character, the next page would skip objects.
			if i == len(page.Contents)-1 && page.IsTruncated && notInXML.MatchString(name) && strings.Contains(page.NextContinuationToken, "\uFFFD") {
				return presigned.Finalf("the bucket can't list the objects after %.100q: rename that object without control characters", name)
			}
		}
		return nil
	}})
	return page, err
}

// get fills data from an offset of the listed version of an object. After a broken connection it asks only for the
// rest. It reports whether the object is encrypted in a way that makes its ETag no checksum.
func (c *client) get(ctx context.Context, area string, o listed, offset int64, data []byte) (opaque bool, err error) {
	if len(data) == 0 {
		return false, nil
	}
	end := offset + int64(len(data)) - 1
	header := http.Header{"Range": {fmt.Sprintf("bytes=%d-%d", offset, end)}}
	receive := func(resp *http.Response, _ string) error {
		if tag := resp.Header.Get("ETag"); tag != "" && o.ETag != "" && strings.Trim(tag, `"`) != strings.Trim(o.ETag, `"`) {
			return presigned.ErrChanged
		}
		whole := resp.StatusCode == http.StatusOK && int64(len(data)) == o.Size
		if !whole && resp.Header.Get("Content-Range") != fmt.Sprintf("bytes %d-%d/%d", offset, end, o.Size) {
			return presigned.Finalf("the bucket sent %.64q for bytes %d-%d of %d", resp.Header.Get("Content-Range"), offset, end, o.Size)
		}
		opaque = strings.HasPrefix(resp.Header.Get("X-Amz-Server-Side-Encryption"), "aws:kms")
		n, err := io.ReadFull(resp.Body, data)
		if err != nil && !whole {
			data, offset = data[n:], offset+int64(n)
			header.Set("Range", fmt.Sprintf("bytes=%d-%d", offset, end))
		}
		return err
	}
	request := object{area, o.Key}.request(joulev1.BucketOperation_BUCKET_OPERATION_GET)
	err = c.Do(ctx, presigned.Call{Request: request, Header: header, Receive: receive})
	return opaque, err
}

func ignoreResponse(*http.Response, string) error { return nil }

func (c *client) put(ctx context.Context, o object, data []byte) error {
	request := o.request(joulev1.BucketOperation_BUCKET_OPERATION_PUT)
	request.Length = uint64(len(data))
	return c.Do(ctx, presigned.Call{Request: request, Body: data, Receive: ignoreResponse})
}

func (c *client) remove(ctx context.Context, o object) error {
	return c.Do(ctx, presigned.Call{Request: o.request(joulev1.BucketOperation_BUCKET_OPERATION_DELETE), Receive: ignoreResponse})
}

// multipart is an upload in parts. Its object appears only once it is completed.
type multipart struct {
	ID   string   `json:"id"`
	Tags []string `json:"tags"` // of the first parts, which have arrived
}

func (c *client) startUpload(ctx context.Context, o object) (id string, err error) {
	err = c.Do(ctx, presigned.Call{Request: o.request(joulev1.BucketOperation_BUCKET_OPERATION_START_UPLOAD), Receive: func(resp *http.Response, _ string) (err error) {
		id, err = bucket.ReadUploadID(resp.Body)
		return err
	}})
	return id, err
}

func (c *client) putPart(ctx context.Context, o object, id string, number int, data []byte) (tag string, err error) {
	request := o.request(joulev1.BucketOperation_BUCKET_OPERATION_PUT_PART)
	request.UploadId, request.PartNumber, request.Length = id, uint32(number), uint64(len(data))
	err = c.Do(ctx, presigned.Call{Request: request, Body: data, Receive: func(resp *http.Response, _ string) error {
		tag = resp.Header.Get("ETag")
		if tag == "" || len(tag) > tagBytesMax {
			return presigned.Finalf("the bucket gave a part the ETag %.64q", tag)
		}
		return nil
	}})
	return tag, err
}

func (c *client) completeUpload(ctx context.Context, o object, upload multipart) error {
	body, err := bucket.Completion(upload.Tags)
	if err != nil {
		return err
	}
	request := o.request(joulev1.BucketOperation_BUCKET_OPERATION_COMPLETE_UPLOAD)
	request.UploadId = upload.ID
	return c.Do(ctx, presigned.Call{Request: request, Body: body, Receive: func(resp *http.Response, _ string) error {
		return bucket.ReadCompletion(resp.Body)
	}})
}

// abortUpload tries once to free an upload's parts. The customer's key needn't allow that.
func (c *client) abortUpload(ctx context.Context, o object, id string) {
	request := o.request(joulev1.BucketOperation_BUCKET_OPERATION_ABORT_UPLOAD)
	request.UploadId = id
	err := c.Try(ctx, presigned.Call{Request: request, Receive: ignoreResponse})
	if err != nil && !errors.Is(err, presigned.ErrUploadGone) {
		c.run.Log.Info("an unfinished upload stays in the bucket", "error", err)
	}
}

// checkWritable finds a key that may not write, before the command has cost anything. It leaves no object.
func (c *client) checkWritable(ctx context.Context, o object) error {
	id, err := c.startUpload(ctx, o)
	if err != nil {
		return err
	}
	c.abortUpload(ctx, o, id)
	return nil
}
