// Command asksocket prints what a task's API socket answers for each path in its arguments.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
)

func main() {
	client := &http.Client{Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", "/secrets/api.sock")
	}}}
	for _, path := range os.Args[1:] {
		request, err := http.NewRequest(http.MethodGet, "http://localhost"+path, nil)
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
