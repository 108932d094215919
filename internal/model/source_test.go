package model

import (
	"strings"
	"testing"
)

var digest = strings.Repeat("ab", 32)

var sources = map[string]Source{
	"hf://org/name":                            {Kind: Hub, Location: "org/name", Revision: "main"},
	"HF://Org/Name-1.5B/":                      {Kind: Hub, Location: "Org/Name-1.5B", Revision: "main"},
	"hf://org/name@refs/pr/7/onnx":             {Kind: Hub, Location: "org/name", Revision: "refs/pr/7", Pattern: "onnx"},
	"hf://org/name@a%2Fb/*Q4_K_M.gguf":         {Kind: Hub, Location: "org/name", Revision: "a/b", Pattern: "*Q4_K_M.gguf"},
	"oci://registry.example/a/b:1":             {Kind: Artifact, Location: "registry.example/a/b:1"},
	"127.0.0.1:5000/b@sha256:" + digest:        {Kind: Artifact, Location: "127.0.0.1:5000/b@sha256:" + digest},
	"https://x.example/w?s=1#sha256=" + digest: {Kind: File, Location: "https://x.example/w?s=1", SHA256: digest},
}

func TestParse(t *testing.T) {
	for text, want := range sources {
		if got, err := Parse(text); got != want || err != nil {
			t.Errorf("%s: got %+v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "org/name", "hf://name", "hf://../x", "hf://a/b@..", "hf://a/b/[", "hf://a/b\u200b", "s3://a/b",
		"https://x.example/w", "https://x.example/#sha256=" + digest, "https://u:p@x.example/w#sha256=" + digest} {
		if got, err := Parse(text); err == nil {
			t.Errorf("%q: got %+v", text, got)
		}
	}
}

func TestIncludes(t *testing.T) {
	for pattern, want := range map[string]bool{"*.onnx": true, "onnx": true, "onnx/": true, "onnx/*": true, "onnx/q4/m.onnx": true, "*.json": false, "q4": false} {
		if got := (Source{}).Includes([]string{pattern}, "onnx/q4/m.onnx"); got != want {
			t.Errorf("%s: got %t", pattern, got)
		}
	}
}

func FuzzParse(f *testing.F) {
	for text := range sources {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		s, err := Parse(text)
		if err != nil || len(s.String()) > sourceMax {
			return
		}
		if again, err := Parse(s.String()); again != s || err != nil {
			t.Errorf("%q is %+v, and then %+v, %v", text, s, again, err)
		}
		if err := CheckPath(s.Name()); err != nil && len(s.Name()) < 256 {
			t.Error(err)
		}
	})
}
