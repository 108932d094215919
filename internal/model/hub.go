package model

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// DefaultHub is the hub of hf:// references that name no other endpoint.
const DefaultHub = "https://huggingface.co"

const (
	listingBytesMax = 32 << 20
	fileBytesMax    = 1 << 42

	rateLimitPatience = 6 * time.Minute // the hub counts requests in windows of 5 minutes
)

// Endpoint checks a hub's address, and returns it without a final slash. "" is DefaultHub.
func Endpoint(text string) (*url.URL, error) {
	u, err := url.Parse(strings.TrimRight(cmp.Or(text, DefaultHub), "/"))
	if err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Hostname() == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "" {
		return nil, fmt.Errorf("must be an address such as %s (got %.200q)", DefaultHub, text)
	}
	return u, nil
}

// Origin makes requests with a customer's token, which no other host gets to see.
type Origin struct {
	Transport http.RoundTripper
	Token     string // "": none

	Waiting func(time.Duration) // if not nil, is told of each wait for a rate limit
}

// StatusError is an origin's refusal.
type StatusError struct {
	Code  int
	Gated bool          // the hub says that the model's owner must grant access
	Wait  time.Duration // until a rate limit ends; 0: unknown
}

func (e *StatusError) Error() string {
	text := fmt.Sprintf("the server answers %d %s", e.Code, http.StatusText(e.Code))
	switch {
	case e.Gated && e.Code == http.StatusForbidden:
		return text + ": the model is gated, and the token has no access yet. Accept the terms on the model's page with the token's account, " +
			"and wait until its owner approves. A fine-grained token also needs the permission to read gated repositories"
	case e.Gated:
		return text + ": the model is gated. Accept the terms on the model's page, and give a token of that account"
	case e.Code == http.StatusUnauthorized, e.Code == http.StatusForbidden:
		return text + ": the model doesn't exist, or is private or gated and needs a token"
	case e.Code == http.StatusTooManyRequests:
		return text + ": its rate limit is used up. Try again later; a token raises the limit"
	case e.Code == http.StatusNotFound:
		return text + ": there is no such model, revision or file"
	}
	return text
}

// Get requests a URL, or a range of it such as "0-0", and follows redirects. Statuses from 400 on are a *StatusError.
// After a 429 it waits and asks again, for up to rateLimitPatience.
func (o Origin) Get(ctx context.Context, address, byteRange string) (*http.Response, error) {
	patience := rateLimitPatience
	for backoff := time.Second; ; backoff *= 2 {
		resp, err := o.getOnce(ctx, address, byteRange)
		status, refused := errors.AsType[*StatusError](err)
		if !refused || status.Code != http.StatusTooManyRequests {
			return resp, err
		}
		pause := max(status.Wait, backoff)
		if pause > patience {
			return nil, err
		}
		patience -= pause
		if o.Waiting != nil {
			o.Waiting(pause)
		}
		select {
		case <-ctx.Done():
			return nil, errors.Join(err, ctx.Err())
		case <-time.After(pause):
		}
	}
}

// rateLimitReset finds the seconds in a RateLimit header such as `"api";r=0;t=55`.
var rateLimitReset = regexp.MustCompile(`;\s*t=(\d+)`)

// RateLimitWait returns how long a 429 response asks its client to wait, or 0. The Hugging Face hub says it in RateLimit.
func RateLimitWait(resp *http.Response) time.Duration {
	if resp.StatusCode != http.StatusTooManyRequests {
		return 0
	}
	text := resp.Header.Get("Retry-After")
	if reset := rateLimitReset.FindStringSubmatch(resp.Header.Get("RateLimit")); text == "" && reset != nil {
		text = reset[1]
	}
	seconds, err := strconv.ParseUint(text, 10, 31)
	if err != nil {
		return 0
	}
	return time.Duration(seconds) * time.Second
}

func (o Origin) getOnce(ctx context.Context, address, byteRange string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept-Encoding", "identity")
	req.Header.Set("User-Agent", "joule")
	if byteRange != "" {
		req.Header.Set("Range", "bytes="+byteRange)
	}
	if o.Token != "" {
		req.Header.Set("Authorization", "Bearer "+o.Token)
	}
	resp, err := (&http.Client{Transport: o.Transport, CheckRedirect: dropToken}).Do(req)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return nil, failed.Err // without the address, whose query may be a signature
	}
	if err != nil {
		return nil, err
	}
	if resp.StatusCode >= http.StatusBadRequest {
		_ = resp.Body.Close()
		return nil, &StatusError{Code: resp.StatusCode, Gated: resp.Header.Get("X-Error-Code") == "GatedRepo", Wait: RateLimitWait(resp)}
	}
	return resp, nil
}

// dropToken is stricter than net/http, which also sends the token to subdomains and other ports.
func dropToken(next *http.Request, earlier []*http.Request) error {
	const redirectsMax = 10
	if len(earlier) >= redirectsMax {
		return fmt.Errorf("more than %d redirects", redirectsMax)
	}
	next.Header.Del("Referer")
	if first := earlier[0].URL; next.URL.Host != first.Host || next.URL.Scheme != first.Scheme {
		next.Header.Del("Authorization")
	}
	return nil
}

// HubFile is a file of a repository. Large files have a SHA-256; the others have only Git's hash.
type HubFile struct {
	Path    string
	Size    int64
	SHA256  string
	GitSHA1 string
	URL     string
}

// listing is the part of the hub's model information that we read.
type listing struct {
	SHA      string `json:"sha"`
	Siblings []struct {
		Name   string `json:"rfilename"`
		Size   *int64 `json:"size"`
		BlobID string `json:"blobId"`
		LFS    *struct {
			SHA256 string `json:"sha256"`
			Size   *int64 `json:"size"`
		} `json:"lfs"`
	} `json:"siblings"`
}

// List returns the commit that a repository's revision means now, and its files that match include.
func (o Origin) List(ctx context.Context, hub *url.URL, s Source, include []string) (commit string, files []HubFile, _ error) {
	resp, err := o.Get(ctx, fmt.Sprintf("%s/api/models/%s/revision/%s?blobs=true", hub, s.Location, url.PathEscape(s.Revision)), "")
	if err != nil {
		return "", nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	var l listing
	if err := json.NewDecoder(io.LimitReader(resp.Body, listingBytesMax)).Decode(&l); err != nil {
		return "", nil, fmt.Errorf("read the hub's list of files: %w", err)
	}
	if !commitPattern.MatchString(l.SHA) || s.Pinned() && l.SHA != s.Revision {
		return "", nil, fmt.Errorf("the hub names commit %.50q for revision %q", l.SHA, s.Revision)
	}
	for _, entry := range l.Siblings {
		if !s.Includes(include, entry.Name) {
			continue
		}
		if err := CheckPath(entry.Name); err != nil {
			return "", nil, err
		}
		f, size := HubFile{Path: entry.Name, GitSHA1: entry.BlobID}, entry.Size
		hashed := commitPattern.MatchString(f.GitSHA1)
		if entry.LFS != nil {
			f.SHA256, f.GitSHA1, size = entry.LFS.SHA256, "", entry.LFS.Size
			hashed = sha256Pattern.MatchString(f.SHA256)
		}
		if !hashed || size == nil || *size < 0 || *size > fileBytesMax {
			return "", nil, fmt.Errorf("the hub gives no valid hash and size for %q", f.Path)
		}
		f.Size = *size
		f.URL = fmt.Sprintf("%s/%s/resolve/%s/%s", hub, s.Location, l.SHA, (&url.URL{Path: f.Path}).EscapedPath())
		files = append(files, f)
	}
	return l.SHA, files, CheckCount(len(files))
}

// ErrNoFiles is returned for a model of which nothing would be mounted.
var ErrNoFiles = errors.New("it has no file that matches the patterns")

// CheckCount refuses a model without files, or with too many.
func CheckCount(files int) error {
	switch {
	case files == 0:
		return ErrNoFiles
	case files > FilesMax:
		return fmt.Errorf("it has %d files, and the limit is %d: choose some with patterns", files, FilesMax)
	}
	return nil
}
