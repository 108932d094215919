package bucket

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
)

// The calls of S3's API, for a program that has the key. A host has none, and gets presigned requests instead.

// Bounds of a server's answers.
const (
	shortAnswerBytesMax = 16 << 10
	listingBytesMax     = 4 << 20
)

// Refusal is an S3 server's error.
type Refusal struct {
	Status        int
	Code, Message string
	Region        string // the bucket's, if the server names one
}

func (r *Refusal) Error() string {
	text := fmt.Sprintf("the bucket answered %d %.64s %.200q", r.Status, r.Code, r.Message)
	if r.IsElsewhere() {
		text += fmt.Sprintf(": it is in the region %.64q, so set AWS_REGION to that", r.Region)
	}
	return text
}

// IsElsewhere reports whether the request was for another region than the bucket's.
func (r *Refusal) IsElsewhere() bool {
	return r.Region != "" && (r.Status/100 == 3 || r.Status == http.StatusBadRequest)
}

// transientCodes are S3's client errors that may pass. The customer can replace an expired token.
var transientCodes = []string{"RequestTimeout", "BadDigest", "IncompleteBody", "ExpiredToken", "OperationAborted"}

// IsTransient reports whether another try may succeed.
func (r *Refusal) IsTransient() bool {
	return r.Status >= http.StatusInternalServerError || r.Status == http.StatusTooManyRequests ||
		r.Status == http.StatusRequestTimeout || slices.Contains(transientCodes, r.Code)
}

// IsFull reports whether the store says that it has no room, or that the bucket is at its quota.
func (r *Refusal) IsFull() bool {
	return r.Status == http.StatusInsufficientStorage || strings.HasSuffix(r.Code, "QuotaExceeded")
}

// ErrNoWrites is the likely cause of a failed write.
var ErrNoWrites = errors.New("the store is full or refuses writes")

// ExplainWrite adds ErrNoWrites to the answers that a full store gives to a write.
func ExplainWrite(err error) error {
	refusal, is := errors.AsType[*Refusal](err)
	if is && (refusal.IsFull() || refusal.Status == http.StatusInternalServerError) {
		return fmt.Errorf("%w: %w", ErrNoWrites, err)
	}
	return err
}

// RefusalOf reads an error response.
func RefusalOf(resp *http.Response) *Refusal {
	r := &Refusal{}
	_ = xml.NewDecoder(io.LimitReader(resp.Body, shortAnswerBytesMax)).Decode(r) // the status alone must do
	r.Status = resp.StatusCode
	if region := resp.Header.Get("X-Amz-Bucket-Region"); region != "" {
		r.Region = region
	}
	return r
}

// ContentMD5 returns the header's value for a body. A bucket with Object Lock takes no upload without it.
func ContentMD5(body []byte) string {
	sum := md5.Sum(body)
	return base64.StdEncoding.EncodeToString(sum[:])
}

// Object is an entry of a Listing.
type Object struct {
	Key, ETag    string
	Size         int64
	LastModified string
}

// Listing is a page of ListObjectsV2.
type Listing struct {
	XMLName               xml.Name `xml:"ListBucketResult"`
	Contents              []Object
	IsTruncated           bool
	NextContinuationToken string
	EncodingType          string
}

// ReadListing reads the answer to ListObjectsV2.
func ReadListing(body io.Reader) (page Listing, err error) {
	if err := xml.NewDecoder(io.LimitReader(body, listingBytesMax)).Decode(&page); err != nil {
		return page, fmt.Errorf("read the bucket's listing: %w", err)
	}
	if page.EncodingType != "url" {
		return page, nil
	}
	for i, o := range page.Contents {
		page.Contents[i].Key, err = url.QueryUnescape(o.Key)
		if err != nil {
			return page, fmt.Errorf("read the bucket's listing: %w", err)
		}
	}
	return page, nil
}

// ReadUploadID reads the answer to CreateMultipartUpload.
func ReadUploadID(body io.Reader) (string, error) {
	var started struct {
		ID string `xml:"UploadId"`
	}
	err := xml.NewDecoder(io.LimitReader(body, shortAnswerBytesMax)).Decode(&started)
	return started.ID, err
}

// Completion returns the body of CompleteMultipartUpload, for the parts' ETags in their order.
func Completion(tags []string) ([]byte, error) {
	type part struct {
		PartNumber int
		ETag       string
	}
	var list struct {
		XMLName xml.Name `xml:"CompleteMultipartUpload"`
		Part    []part
	}
	for i, tag := range tags {
		list.Part = append(list.Part, part{i + 1, tag})
	}
	return xml.Marshal(list)
}

// ReadCompletion reads the answer to CompleteMultipartUpload. S3 sends its status before it has joined the parts.
func ReadCompletion(body io.Reader) error {
	var result struct {
		XMLName xml.Name
		Code    string
	}
	if err := xml.NewDecoder(io.LimitReader(body, listingBytesMax)).Decode(&result); err != nil {
		return err
	}
	if result.XMLName.Local == "Error" {
		return fmt.Errorf("the bucket can't complete the upload: %.64q", result.Code)
	}
	return nil
}

// Client calls one bucket. It follows no redirect.
type Client struct {
	Key       Key
	Bucket    string
	Transport http.RoundTripper
}

// Do signs and sends a request. It returns a *Refusal for an error response. The caller closes the response's body.
func (c *Client) Do(ctx context.Context, r Request, body []byte) (*http.Response, error) {
	r.Bucket = c.Bucket
	if r.Method == http.MethodPut {
		r = r.with("content-md5", ContentMD5(body))
	}
	address, header := c.Key.sign(r, body, time.Now())
	req, err := http.NewRequestWithContext(ctx, r.Method, address, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header = header
	return c.send(req)
}

func (c *Client) send(req *http.Request) (*http.Response, error) {
	resp, err := c.Transport.RoundTrip(req)
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", req.Method, req.URL.Host+req.URL.Path, err)
	}
	if resp.StatusCode >= http.StatusMultipleChoices {
		return nil, errors.Join(RefusalOf(resp), resp.Body.Close())
	}
	return resp, nil
}

// Call is Do for a request whose answer read takes in full. read may be nil.
func (c *Client) Call(ctx context.Context, r Request, body []byte, read func(*http.Response) error) error {
	resp, err := c.Do(ctx, r, body)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if read == nil {
		return nil
	}
	return read(resp)
}

// List returns one page. query has the parameters of ListObjectsV2, such as prefix.
func (c *Client) List(ctx context.Context, query url.Values) (page Listing, _ error) {
	query.Set("list-type", "2")
	err := c.Call(ctx, Request{Method: http.MethodGet, Query: query}, nil, func(resp *http.Response) (err error) {
		page, err = ReadListing(resp.Body)
		return err
	})
	return page, err
}

// StartUpload begins an upload in parts, and returns its ID.
func (c *Client) StartUpload(ctx context.Context, object, contentType string) (id string, _ error) {
	r := Request{Method: http.MethodPost, Object: object, Query: url.Values{"uploads": {""}}}
	err := c.Call(ctx, r.with("content-type", contentType), nil, func(resp *http.Response) (err error) {
		id, err = ReadUploadID(resp.Body)
		return err
	})
	return id, err
}

// AbortUpload frees an upload's parts.
func (c *Client) AbortUpload(ctx context.Context, object, id string) error {
	if id == "" { // a server would take the request for the deletion of the object
		return errors.New("the upload has no ID")
	}
	return c.Call(ctx, Request{Method: http.MethodDelete, Object: object, Query: url.Values{"uploadId": {id}}}, nil, nil)
}
