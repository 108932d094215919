package image

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// login is an entry of Docker's file with a password.
func login(key, password string) string {
	return fmt.Sprintf("%q: {\"auth\": %q}", key, base64.StdEncoding.EncodeToString([]byte("me:"+password)))
}

func authFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "registries.json")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// Each registry and repository gets its own login, whatever else is in the file and
// however Go orders it.
func TestLogins(t *testing.T) {
	file := authFile(t, `{"auths": {`+strings.Join([]string{
		login("https://index.docker.io/v1/", "hub"), login("https://index.docker.io/v1/access-token", "access"), login("https://index.docker.io/v1/refresh-token", "refresh"),
		login("quay.io", "quay"), login("quay.io/team", "team"), login("quay.io/team/app", "app"),
		login("https://old.example/v2/", "old"), login("other.example:5000", "port"),
		login("docker.io/mine", "mine"), `"stored.example": {}`, `"broken.example": {"auth": "%"}`,
	}, ", ")+`}}`)
	for image, want := range map[string]string{
		"busybox": "hub", "someone/app": "hub", "mine/app": "mine", "quay.io/x/y": "quay", "quay.io/team/other": "team", "quay.io/team/app:1": "app", "quay.io/teamwork/x": "quay",
		"old.example/a": "old", "other.example:5000/a": "port", "other.example/a": "", "stored.example/a": "",
	} {
		ref, err := name.ParseReference(image)
		if err != nil {
			t.Fatal(err)
		}
		for range 20 {
			a, err := (&Config{AuthFile: file}).auth(ref.Context())
			if err != nil {
				t.Fatal(err)
			}
			if c, err := authn.Authorization(t.Context(), a); err != nil || c.Password != want {
				t.Fatalf("%s: got %+v, %v, want password %q", image, c, err, want)
			}
		}
	}
}

// A pull that is refused for want of a password says who has it.
func TestPasswordThatAProgramKeeps(t *testing.T) {
	srv := newServer(t)
	ref := srv.push(t, "private:1", build(t, v1.Config{}, tarOf(t, entry{name: "f", body: "x"})))
	srv.wrap = func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		w.Header().Set("WWW-Authenticate", `Basic realm="x"`)
		w.WriteHeader(http.StatusUnauthorized)
	}
	for text, want := range map[string]string{
		fmt.Sprintf(`{"auths": {%q: {}}, "credsStore": "desktop"}`, srv.host): "docker-credential-desktop",
		fmt.Sprintf(`{"credHelpers": {%q: "ecr-login"}}`, srv.host):           "docker-credential-ecr-login",
	} {
		if got := HelperOnlyWarning(authFile(t, text)); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q named", text, got, want)
		}
		s := newStore(t, allow(srv), func(c *Config) { c.AuthFile = authFile(t, text) })
		if _, err := s.Pull(t.Context(), Request{Ref: mustRef(t, ref)}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q named", text, err, want)
		}
	}
}

func TestCheckAuthFile(t *testing.T) {
	dir := t.TempDir()
	for _, tt := range []struct {
		name, text, want string
		mode             os.FileMode
	}{
		{"good", `{"auths":{}}`, "", 0o600},
		{"open", `{"auths":{}}`, "chmod 0600", 0o644},
		{"marked", "\xef\xbb\xbf" + `{"auths":{}}`, "", 0o600},
		{"utf16", "\xff\xfe{\x00}\x00", "", 0o600},
		{"page", "{\"auths\":{\"b\xfcro\":{}}}", "0xFC is not UTF-8", 0o600},
		{"text", "me:secret", "not of Docker's format", 0o600},
	} {
		path := filepath.Join(dir, tt.name)
		if err := os.WriteFile(path, []byte(tt.text), tt.mode); err != nil {
			t.Fatal(err)
		}
		got := ""
		if fault := CheckAuthFile(path); fault != nil {
			got = fault.Error()
		}
		if (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
	if fault := CheckAuthFile(filepath.Join(dir, "absent")); fault == nil || !strings.Contains(fault.Problem, "isn't there") {
		t.Errorf("absent: got %v", fault)
	}
}
