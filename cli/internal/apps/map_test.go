package apps

import (
	"testing"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/driver/hostapi"
)

func TestProgramCoversWhatDecidesResults(t *testing.T) {
	program := func(change func(*app.Spec)) string {
		s := app.Default()
		s.Image, s.Command, s.Env = "embed:1@sha256:aa", []string{"tr", "a b"}, map[string]string{"A": "1"}
		s.Models = []hostapi.Model{{Source: "hf://acme/m@1", TaskPath: "/model"}}
		change(&s)
		return programOf(&s, "/")
	}
	same := program(func(*app.Spec) {})
	for name, change := range map[string]func(*app.Spec){
		"digest":   func(s *app.Spec) { s.Image = "embed:1@sha256:bb" },
		"command":  func(s *app.Spec) { s.Command = []string{"tr", "a", "b"} },
		"variable": func(s *app.Spec) { s.Env["A"] = "2" },
		"port":     func(s *app.Spec) { s.Port++ },
		"model":    func(s *app.Spec) { s.Models[0].Source = "hf://acme/m@2" },
		"files":    func(s *app.Spec) { s.Models[0].Include = []string{"*.gguf"} },
	} {
		if program(change) == same {
			t.Errorf("another %s is the same program", name)
		}
	}
	resumed := program(func(s *app.Spec) {
		s.Image, s.MemoryMiB, s.Max, s.Budget, s.Secrets = "mirror/embed@sha256:aa", 4096, 50, "9", map[string]string{"KEY": "new"}
		s.MakeWorkers(true)
	})
	if resumed != same {
		t.Error("resources, money, secrets or the image's name make another program")
	}
}
