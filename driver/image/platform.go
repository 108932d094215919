package image

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// indexesMax bounds how many nested indexes are read for one image.
const indexesMax = 8

// platformError says that an index has no image for this host.
type platformError struct {
	have []string
	want v1.Platform
}

func (e *platformError) Error() string {
	if len(e.have) == 0 {
		return "its index lists no image"
	}
	return fmt.Sprintf("it is for %s, this host is %s", strings.Join(e.have, ", "), e.want)
}

// OtherPlatform lets hostd tell that the image may run on another kind of host.
func (e *platformError) OtherPlatform() bool { return len(e.have) > 0 }

// findManifest returns this host's image among an index's entries, looking into the indexes among
// them too. read fetches an entry's bytes.
func findManifest(entries []v1.Descriptor, want v1.Platform, read func(v1.Descriptor) ([]byte, error)) (v1.Descriptor, []byte, error) {
	for range indexesMax + 1 {
		i, err := pickPlatform(entries, want)
		if err != nil {
			return v1.Descriptor{}, nil, &deniedError{err}
		}
		d := entries[i]
		raw, err := read(d)
		if err != nil || !d.MediaType.IsIndex() {
			return d, raw, err
		}
		inner, err := v1.ParseIndexManifest(bytes.NewReader(raw))
		if err != nil {
			return d, nil, &deniedError{fmt.Errorf("read index %s: %w", d.Digest, err)}
		}
		entries = slices.Replace(entries, i, i+1, inner.Manifests...)
	}
	return v1.Descriptor{}, nil, &deniedError{errors.New("its indexes lead to no image")}
}

// pickPlatform returns which entry to read. Of a platform's variants it takes the lowest,
// so that a job runs the same program on every host.
func pickPlatform(entries []v1.Descriptor, want v1.Platform) (int, error) {
	best := -1
	var unmarked []int
	none := &platformError{want: want}
	for i, d := range entries {
		switch p := d.Platform; {
		case p == nil:
			unmarked = append(unmarked, i) // only its content tells its platform
		case p.Satisfies(want) && runsVariant(p):
			if best < 0 || variant(p) < variant(entries[best].Platform) {
				best = i
			}
		case !slices.Contains(none.have, p.String()):
			none.have = append(none.have, p.String())
		}
	}
	isOwnImage := func(i int) bool {
		d := entries[i]
		return !d.MediaType.IsIndex() || d.Annotations[refNameAnnotation]+d.Annotations[fullNameAnnotation] != ""
	}
	switch {
	case best >= 0:
		return best, nil
	case len(unmarked) == 0:
		if want.Architecture == "amd64" && slices.ContainsFunc(none.have, func(p string) bool { return strings.HasPrefix(p, want.String()+"/") }) {
			none.want.Variant = hostLevel()
		}
		return 0, none
	case len(unmarked) > 1 && slices.ContainsFunc(unmarked, isOwnImage):
		return 0, fmt.Errorf("it holds %d images: name one by its tag", len(unmarked))
	}
	return unmarked[0], nil
}

// variant returns a platform's variant, or its architecture's lowest if it names none.
func variant(p *v1.Platform) string {
	return cmp.Or(p.Variant, map[string]string{"amd64": "v1", "arm64": "v8"}[p.Architecture])
}

// runsVariant is false for a level of x86-64 that this processor is known to lack.
func runsVariant(p *v1.Platform) bool {
	return p.Architecture != "amd64" || variant(p) == "v1" || hostLevel() == "" || variant(p) <= hostLevel()
}

// hostLevel is this processor's level of x86-64; "": unknown.
var hostLevel = sync.OnceValue(func() string {
	info, _ := os.ReadFile("/proc/cpuinfo")
	_, rest, found := strings.Cut(string(info), "\nflags")
	if !found || runtime.GOARCH != "amd64" {
		return ""
	}
	flags, _, _ := strings.Cut(rest, "\n")
	return levelOf(strings.Fields(flags))
})

// levelOf applies the x86-64 psABI's levels to the kernel's names of a processor's features.
func levelOf(flags []string) string {
	for i, needs := range []string{
		"cx16 lahf_lm popcnt pni sse4_1 sse4_2 ssse3",
		"avx avx2 bmi1 bmi2 f16c fma abm movbe xsave",
		"avx512f avx512bw avx512cd avx512dq avx512vl",
	} {
		for flag := range strings.FieldsSeq(needs) {
			if !slices.Contains(flags, flag) {
				return fmt.Sprint("v", i+1)
			}
		}
	}
	return "v4"
}
