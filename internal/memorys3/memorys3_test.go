package memorys3

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
)

func TestConcurrentFirstRequestsFindTheirBucket(t *testing.T) {
	const clients, buckets = 4, 2000
	for _, request := range []struct{ name, method, path, body string }{
		{"put an object", http.MethodPut, "/object", "data"},
		{"delete an object", http.MethodDelete, "/object", ""},
		{"list", http.MethodGet, "?list-type=2", ""},
		{"start an upload in parts", http.MethodPost, "/object?uploads", ""},
	} {
		t.Run(request.name, func(t *testing.T) {
			store := New()
			var all sync.WaitGroup
			for range clients {
				all.Go(func() {
					for i := range buckets {
						target := fmt.Sprintf("/bucket-%d%s", i, request.path)
						r := httptest.NewRequest(request.method, target, strings.NewReader(request.body))
						r.Header.Set("Content-Length", fmt.Sprint(len(request.body)))
						answer := httptest.NewRecorder()
						store.ServeHTTP(answer, r)
						if answer.Code >= http.StatusMultipleChoices {
							t.Errorf("%s %s: %d %s", request.method, target, answer.Code, answer.Body)
							return
						}
					}
				})
			}
			all.Wait()
		})
	}
}
