// A web server for the tests of deployments. It ends at once on a signal, as many do.
// VERSION is its answer, and LOAD how long it takes until it listens.
package main

import (
	"fmt"
	"log"
	"net/http"
	"os"
	"sync"
	"time"
)

func main() {
	load, _ := time.ParseDuration(os.Getenv("LOAD"))
	time.Sleep(load)
	if os.Getenv("VERSION") == "dies" {
		log.Fatal("no such setting")
	}
	var stuck sync.RWMutex
	http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		stuck.RLock()
		defer stuck.RUnlock()
		if takes, err := time.ParseDuration(r.FormValue("takes")); err == nil {
			_ = http.NewResponseController(w).Flush()
			time.Sleep(takes)
		}
		_, _ = fmt.Fprint(w, os.Getenv("VERSION"))
	})
	http.HandleFunc("/crash", func(http.ResponseWriter, *http.Request) { os.Exit(1) })
	http.HandleFunc("/hang", func(http.ResponseWriter, *http.Request) {
		stuck.Lock()
		select {}
	})
	s := &http.Server{Addr: "127.0.0.1:8080", ReadHeaderTimeout: time.Minute}
	log.Fatal(s.ListenAndServe())
}
