// A stand-in for a model server. It reads all files in MODEL_PATH before it listens, as a real one does.
// It streams chat completions as OpenAI's API does, and answers /embed for the tests of joule map.
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"
)

func main() {
	if len(os.Args) > 1 { // only the start matters
		return
	}
	loaded := load(os.Getenv("MODEL_PATH"))
	http.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		_, _ = fmt.Fprintf(w, "%d bytes for %s%s", loaded, r.Header.Get("Joule-Key"), r.Header.Get("Authorization"))
	})
	http.HandleFunc("POST /v1/chat/completions", func(w http.ResponseWriter, r *http.Request) {
		var req struct {
			MaxTokens int `json:"max_tokens"`
		}
		_ = json.NewDecoder(r.Body).Decode(&req)
		w.Header().Set("Content-Type", "text/event-stream")
		for i := range req.MaxTokens {
			_, _ = fmt.Fprintf(w, "data: {\"choices\":[{\"index\":0,\"delta\":{\"content\":\"word%d \"}}]}\n\n", i)
			_ = http.NewResponseController(w).Flush()
			time.Sleep(100 * time.Millisecond)
		}
		_, _ = io.WriteString(w, "data: [DONE]\n\n")
	})
	takes, _ := time.ParseDuration(setting("TAKES"))
	fault := setting("FAULT")
	http.HandleFunc("POST /embed", func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if bytes.Contains(body, []byte("bad")) {
			http.Error(w, "no such word", http.StatusBadRequest)
			return
		}
		time.Sleep(takes)
		switch fault {
		case "fails":
			http.Error(w, "input/output error", http.StatusInternalServerError)
			return
		case "wrong":
			body = []byte(`{"n":-1}`)
		case "tenth":
			if crc32.ChecksumIEEE(body)%10 == 0 {
				body = []byte(`{"n":-2}`)
			}
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write(body)
	})
	s := &http.Server{Addr: "127.0.0.1:8080", ReadHeaderTimeout: time.Minute}
	log.Fatal(s.ListenAndServe())
}

// setting returns a variable's value. A variable NAME_HOST replaces NAME on that host, which shows in the mount table.
func setting(name string) string {
	mounts, _ := os.ReadFile("/proc/self/mountinfo")
	for _, variable := range os.Environ() {
		key, value, _ := strings.Cut(variable, "=")
		host, ok := strings.CutPrefix(key, name+"_")
		if ok && bytes.Contains(mounts, []byte("/"+host+"/")) {
			return value
		}
	}
	return os.Getenv(name)
}

func load(dir string) (bytes int64) {
	if dir == "" {
		return 0
	}
	if os.WriteFile(filepath.Join(dir, "new"), nil, 0o600) == nil {
		log.Fatal("the model is writable")
	}
	names, _ := filepath.Glob(dir + "/*")
	for _, name := range names {
		f, err := os.Open(name)
		if err != nil {
			log.Fatal(err)
		}
		n, err := io.Copy(io.Discard, f)
		if err != nil {
			log.Fatal(err)
		}
		bytes += n
		_ = f.Close()
	}
	return bytes
}
