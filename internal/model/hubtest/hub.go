// Package hubtest is a mock of the Hugging Face hub, written from its documentation and its Python client:
// model information with blobs=true, and downloads that redirect large files to another host.
package hubtest

import (
	"crypto/sha1" //nolint:gosec // Git's hash
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// lfsFrom is the size from which a file is stored in Git LFS.
const lfsFrom = 1 << 10

// Content is a file's bytes.
type Content interface {
	io.ReaderAt
	Size() int64
}

// Repo is one commit of a repository.
type Repo struct {
	Files map[string]Content
	Token string // that downloads need; "": none. As for a gated model, everybody may list the files
}

type commit struct {
	Repo
	id       string
	siblings []map[string]any
}

// Hub serves repositories on loopback.
type Hub struct {
	URL      string
	Requests atomic.Int64 // to the hub and its storage
	Sent     atomic.Int64 // bytes of files
	BreakAt  atomic.Int64 // the next download of a large file breaks off after so many bytes; 0: none

	storage string
	mu      sync.Mutex
	commits map[string]*commit // by ORG/NAME@REVISION
}

// New starts a hub that ends with the test. The test fails if a token reaches the storage host.
func New(t testing.TB) *Hub {
	h := &Hub{commits: map[string]*commit{}}
	routes := http.NewServeMux()
	routes.HandleFunc("GET /api/models/{org}/{name}/revision/{revision}", h.info)
	files := http.NewServeMux()
	files.HandleFunc("GET /{org}/{name}/resolve/{revision}/{file...}", h.resolve)
	routes.Handle("/", files)
	blobs := http.NewServeMux()
	blobs.HandleFunc("GET /{org}/{name}/resolve/{revision}/{file...}", func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			t.Error("the hub's token was sent to its storage host")
		}
		h.send(w, r, h.find(r).Files[r.PathValue("file")], h.BreakAt.Swap(0))
	})
	hub, storage := httptest.NewServer(routes), httptest.NewServer(blobs)
	t.Cleanup(hub.Close)
	t.Cleanup(storage.Close)
	h.URL, h.storage = hub.URL, storage.URL
	return h
}

// Hosts returns the addresses that a supplier must list.
func (h *Hub) Hosts() []string {
	return []string{strings.TrimPrefix(h.URL, "http://"), strings.TrimPrefix(h.storage, "http://")}
}

// Push moves a repository's main branch to a new commit, and returns its ID.
func (h *Hub) Push(name string, repo Repo) string {
	c := &commit{Repo: repo}
	for path, content := range repo.Files {
		entry := map[string]any{"rfilename": path, "size": content.Size()}
		sum := sha256.New()
		if content.Size() < lfsFrom {
			sum = sha1.New() //nolint:gosec // Git's hash
			_, _ = fmt.Fprintf(sum, "blob %d\x00", content.Size())
		}
		_, _ = io.Copy(sum, io.NewSectionReader(content, 0, content.Size()))
		digest := fmt.Sprintf("%x", sum.Sum(nil))
		entry["blobId"] = digest[:40]
		if content.Size() >= lfsFrom {
			entry["lfs"] = map[string]any{"sha256": digest, "size": content.Size(), "pointerSize": 134}
		}
		c.siblings = append(c.siblings, entry)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	c.id = fmt.Sprintf("%.20x", sha256.Sum256(fmt.Append(nil, name, len(h.commits))))
	h.commits[name+"@main"], h.commits[name+"@"+c.id] = c, c
	return c.id
}

func (h *Hub) find(r *http.Request) *commit {
	h.Requests.Add(1)
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.commits[r.PathValue("org")+"/"+r.PathValue("name")+"@"+r.PathValue("revision")]
}

func (h *Hub) info(w http.ResponseWriter, r *http.Request) {
	c := h.find(r)
	if c == nil {
		http.Error(w, `{"error":"Repository not found"}`, http.StatusNotFound)
		return
	}
	_ = json.NewEncoder(w).Encode(map[string]any{"sha": c.id, "siblings": c.siblings})
}

func (h *Hub) resolve(w http.ResponseWriter, r *http.Request) {
	c := h.find(r)
	switch {
	case c == nil || c.Files[r.PathValue("file")] == nil:
		http.Error(w, "Entry not found", http.StatusNotFound)
	case c.Token != "" && r.Header.Get("Authorization") == "":
		w.Header().Set("X-Error-Code", "GatedRepo")
		http.Error(w, "Access to this model is restricted", http.StatusUnauthorized)
	case c.Token != "" && r.Header.Get("Authorization") != "Bearer "+c.Token:
		w.Header().Set("X-Error-Code", "GatedRepo")
		http.Error(w, "You are not in the authorized list", http.StatusForbidden)
	case c.Files[r.PathValue("file")].Size() >= lfsFrom:
		http.Redirect(w, r, h.storage+r.URL.EscapedPath(), http.StatusFound)
	default:
		h.send(w, r, c.Files[r.PathValue("file")], 0)
	}
}

func (h *Hub) send(w http.ResponseWriter, r *http.Request, content Content, breakAt int64) {
	w.Header().Set("Content-Type", "application/octet-stream")
	http.ServeContent(&countingWriter{ResponseWriter: w, hub: h, breakAt: breakAt}, r, "", time.Time{}, io.NewSectionReader(content, 0, content.Size()))
}

type countingWriter struct {
	http.ResponseWriter
	hub           *Hub
	sent, breakAt int64
}

func (w *countingWriter) Write(p []byte) (int, error) {
	if w.breakAt > 0 && w.sent >= w.breakAt {
		_ = http.NewResponseController(w.ResponseWriter).Flush()
		panic(http.ErrAbortHandler)
	}
	w.sent += int64(len(p))
	w.hub.Sent.Add(int64(len(p)))
	return w.ResponseWriter.Write(p)
}

// Weights is a file of any size that takes no memory. Its bytes depend on Seed and their position.
type Weights struct {
	Bytes int64
	Seed  byte
}

// Size implements Content.
func (w Weights) Size() int64 { return w.Bytes }

// ReadAt implements Content. Readers must stay within Size.
func (w Weights) ReadAt(p []byte, offset int64) (int, error) {
	for i := range p {
		at := offset + int64(i)
		p[i] = byte(at) ^ byte(at>>11) ^ byte(at>>20) ^ w.Seed
	}
	return len(p), nil
}
