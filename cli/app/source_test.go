package app

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSourceIsNeverMistakenForAStrangersImage(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := errors.Join(os.MkdirAll("apps/My Shop", 0o700), os.MkdirAll("apps/shop", 0o700), os.Mkdir("redis", 0o700), os.WriteFile("apps/My Shop/Containerfile", nil, 0o600),
		os.WriteFile("apps/shop/Dockerfile", nil, 0o600), os.WriteFile("shop.nomad.hcl", nil, 0o600), os.WriteFile("nginx", nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	for source, want := range map[string]string{
		"./apps/My Shop": "<nil>", "apps/shop/": "<nil>", "apps/shop:latest": "<nil>", "redis": "<nil>", "nginx": "<nil>",
		"apps/shop": "write ./apps/shop", "apps/shop/Dockerfile": "is a file", "./nginx": "is a file", "shop.nomad.hcl": "nomad job run", "./redis": "redis/Dockerfile",
	} {
		if got := fmt.Sprint(CheckSource(source)); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", source, got, want)
		}
	}
	for image, refused := range map[string]bool{"registry.example:5000/redis:7": true, "acme/redis": true, "redis:7@sha256:00": false, "redis@sha256:00": false, "redis": false} {
		a := &App{Spec: &Spec{Name: "redis", Image: image}}
		if err := a.CheckImage("redis"); (err != nil) != refused || a.CheckImage("redis:latest") != nil {
			t.Errorf("over %s: got %v", image, err)
		}
	}
}

func TestNoRegistryIsAskedForAHostsFile(t *testing.T) {
	for _, image := range []string{"docker-archive:/srv/web.tar", "oci:/srv/web:7", "oci-archive:local/web.tar"} {
		if got, _, err := Resolve(t.Context(), image); got != image || !errors.Is(err, errHostFile) {
			t.Errorf("%s: got %s, %v", image, got, err)
		}
	}
}

func TestWindowsDirectoriesAreSources(t *testing.T) {
	defer func() { toSlash = filepath.ToSlash }()
	toSlash = func(path string) string { return strings.ReplaceAll(path, `\`, "/") }
	for _, source := range []string{`C:\Users\ann\My Shop`, `C:/Users/ann/My Shop`, `.\My Shop`, `apps\My Shop\`, `\\server\share\My Shop`} {
		if name, err := NameOf(source); !IsDir(source) || name != "my-shop" {
			t.Errorf("%s: got %q, %v, want the directory's name", source, name, err)
		}
	}
	for _, image := range []string{"r:5000/shop", "c:7", "shop"} {
		if IsDir(image) {
			t.Errorf("%s is taken for a directory", image)
		}
	}
}
