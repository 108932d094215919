package app

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestPrivateFiles(t *testing.T) {
	for _, c := range []struct{ steps, ignore, want string }{
		{"COPY . /app", "", ".env .git web/.env.production"},
		{"copy --chown=1 \\\r\n ./ /app\r\n", ".git\r\n.env*\r\n", "web/.env.production"},
		{`ADD ["web", "/app"]`, "", "web/.env.production"},
		{"COPY . .", "**/.env*\n.git", ""},
		{"COPY go.mod .\nCOPY --from=build . .", "", ""},
	} {
		dir := t.TempDir()
		for name, text := range map[string]string{"Dockerfile": c.steps, ".dockerignore": c.ignore, ".env": "", ".env.example": "", ".git/HEAD": "", "web/.env.production": ""} {
			_ = os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700)
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if got := strings.Join(privateFiles(dir, dockerfile(dir)), " "); got != c.want {
			t.Errorf("%q with %q: got %q, want %q", c.steps, c.ignore, got, c.want)
		}
	}
}
