// Command asksocket prints what a task's API socket answers for each path in its arguments.
// For the argument "flood", it submits a job without an end.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"strings"
)

// letters never ends.
type letters struct{}

func (letters) Read(b []byte) (int, error) {
	return copy(b, strings.Repeat("a", len(b))), nil
}

func main() {
	client := &http.Client{Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", "/secrets/api.sock")
	}}}
	for _, path := range os.Args[1:] {
		request, err := http.NewRequest(http.MethodGet, "http://localhost"+path, nil)
		if path == "flood" {
			request, err = http.NewRequest(http.MethodPost, "http://localhost/v1/jobs", io.MultiReader(strings.NewReader(`{"a": "`), letters{}))
		}
		if err != nil {
			log.Fatal(err)
		}
		request.Header.Set("Authorization", "Bearer "+os.Getenv("NOMAD_TOKEN"))
		response, err := client.Do(request)
		if err != nil {
			log.Fatal(err)
		}
		body, err := io.ReadAll(response.Body)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s: %d %s\n", path, response.StatusCode, body)
	}
}
