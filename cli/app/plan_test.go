package app

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/internal/jobspec"
	"github.com/joulecloud/joule/internal/cuda"
	"github.com/joulecloud/joule/internal/testkit"
)

// An app of release 0.7 also accepts a slice or a laptop's chip. Its next version must ask for a whole card.
func TestAReleasedAppsNextVersionAsksForWholeCards(t *testing.T) {
	var stored api.JobRegisterRequest
	testkit.NoError(t, json.Unmarshal(readTestdata(t, "full.json"), &stored))
	files := make(chan string, 1)
	parser := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var request api.JobsParseRequest
		_ = json.NewDecoder(r.Body).Decode(&request) // an empty file fails the test
		files <- request.JobHCL
		http.Error(w, "the test needs only the file", http.StatusUnprocessableEntity)
	}))
	defer parser.Close()
	client := testkit.Must(ConnectTo(&api.Config{Address: parser.URL}, "acme", time.Minute))

	if _, err := client.Plan(t.Context(), &App{}, specOf(stored.Job)); err == nil {
		t.Fatal("the parser's refusal was ignored")
	}
	if file, want := <-files, jobspec.Quote(cuda.ModelPattern("RTX 4090")); !strings.Contains(file, want) {
		t.Errorf("the new version lacks the pattern %s:\n%s", want, file)
	}
}
