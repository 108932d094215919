package volumes

import (
	"io"
	"net/http"
	"strings"
	"testing"
)

func TestAMissingBucketIsNotAnEmptyOne(t *testing.T) {
	for _, body := range []string{"<Error><Code>NoSuchBucket</Code></Error>", "<html>a proxy's page</html>", ""} {
		inVirtualTime(t, func(w *world) {
			w.put("work", files{"a": "1"})
			w.s3 = transportFunc(func(*http.Request) (*http.Response, error) {
				return &http.Response{StatusCode: http.StatusNotFound, Body: io.NopCloser(strings.NewReader(body))}, nil
			})
			_, err := w.List(w.t.Context(), acme, "")
			w.refuses(err, "the region's bucket for volumes: the bucket answered 404")
			w.refuses(w.as(acme, nil, "work").Choose(w.t.Context(), 0), "the bucket answered 404")
		})
	}
}
