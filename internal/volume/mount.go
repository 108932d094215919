// Package volume stores a directory as a snapshot, and restores it. It works on files and streams only, so that a
// task's init can link it. Package remote connects those streams to the region's bucket.
//
// A file is cut into pieces at places that its content decides. Pieces are stored together in objects of up to 8 MiB,
// and a manifest lists each file's pieces. Manifests and objects are a stranger's input.
package volume

import (
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Meta is the key of a job's metadata that has its Mounts as text. The servers grant a host only these and RescueMeta.
const Meta = "joule_volumes"

// RescueMeta is the key with one more Mount, which gets the results that an attached client hasn't fetched.
const RescueMeta = "joule_rescue_volume"

// KeptMeta is the key with the snapshots of an app's releases, as Mounts.Kept writes them. They don't expire, but no host gets them.
const KeptMeta = "joule_kept_snapshots"

// MountsMax is the most that one task may have.
const MountsMax = 17

// Mode says what a task does with a mount.
type Mode string

// The modes.
const (
	ReadWrite Mode = "rw"
	ReadOnly  Mode = "ro"
	Input     Mode = "in"      // the task may change its copy, which isn't saved
	Results   Mode = "results" // has a run's /out, and its /checkpoint too if that is the mount's path
	Cache     Mode = "cache"   // stays on the host, and has no volume
)

// Mount is a volume or cache in a task.
type Mount struct {
	Name     string `json:"name"`
	Snapshot uint64 `json:"snapshot"` // 0: the newest
	Path     string `json:"path"`
	Mode     Mode   `json:"mode"`
}

// IsSaved reports whether the task's changes become snapshots.
func (m Mount) IsSaved() bool { return m.Mode == ReadWrite || m.Mode == Results }

// IsIn reports whether the mount is a run's /in, which an attached client can also send itself.
func (m Mount) IsIn() bool { return m.Mode == Input && m.Path == "/in" }

// WorkDir is where the task's init finds a mount's files, also those of a read-only one, and what it knows of them.
func (m Mount) WorkDir() string { return "/.joule/" + string(m.Mode) + "-" + m.Name }

// FilesDir is the directory in WorkDir that is mounted at Path.
const FilesDir = "files"

func (m Mount) String() string {
	name := m.Name
	if m.Snapshot != 0 {
		name += fmt.Sprint("@", m.Snapshot)
	}
	return name + ":" + m.Path + ":" + string(m.Mode)
}

var namePattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_-]{0,63}(\.[A-Za-z0-9_-]{1,64}){0,2}$`)

// The beginnings of the names of the volumes that runs and maps make for their directories.
const (
	InputPrefix   = "in."
	ResultsPrefix = "run."
)

// CallSuffix ends the name of the volume with the /out and /checkpoint of a Python call.
const CallSuffix = ".joule-call"

// IsTemporary reports whether a volume expires with its last snapshot.
func IsTemporary(name string) bool {
	return strings.HasPrefix(name, InputPrefix) || strings.HasPrefix(name, ResultsPrefix)
}

// CheckName checks the name of a volume or cache.
func CheckName(name string) error {
	if !namePattern.MatchString(name) || strings.Contains(name, ".") && !IsTemporary(name) {
		return fmt.Errorf("want a name of 1 to 64 letters, digits, _ and -, got %.100q", name)
	}
	return nil
}

// ParseName reads NAME or NAME@SNAPSHOT.
func ParseName(text string) (name string, snapshot uint64, _ error) {
	name, number, hasSnapshot := strings.Cut(text, "@")
	snapshot, err := strconv.ParseUint(number, 10, 63)
	if hasSnapshot && (err != nil || snapshot == 0) {
		return "", 0, fmt.Errorf("want a snapshot's number after @, got %.100q", text)
	}
	return name, snapshot, CheckName(name)
}

// ParseMount reads NAME[@SNAPSHOT]:/PATH[:MODE]. The first of the allowed modes is the default.
func ParseMount(text string, allowed ...Mode) (m Mount, err error) {
	parts := strings.Split(text, ":")
	if len(parts) == 2 {
		parts = append(parts, string(allowed[0]))
	}
	if len(parts) != 3 || !slices.Contains(allowed, Mode(parts[2])) {
		return m, fmt.Errorf("want NAME:/PATH, got %.200q", text)
	}
	m.Path, m.Mode = path.Clean(parts[1]), Mode(parts[2])
	m.Name, m.Snapshot, err = ParseName(parts[0])
	if err != nil {
		return m, err
	}
	if m.Snapshot != 0 && m.Mode != ReadOnly && m.Mode != Input {
		return m, fmt.Errorf("only a volume with :ro can name a snapshot, got %.200q", text)
	}
	return m, checkPath(m.Path)
}

// reservedPaths are those that Nomad, the runtime or the init use.
var reservedPaths = []string{"/proc", "/sys", "/dev", "/local", "/alloc", "/secrets", "/.joule", "/sbin/joule-init"}

func checkPath(dir string) error {
	const pathMax = 255
	isOdd := func(r rune) bool {
		return unicode.IsControl(r) || r == utf8.RuneError || strings.ContainsRune(`,$%\`, r)
	}
	if !path.IsAbs(dir) || len(dir) > pathMax || strings.ContainsFunc(dir, isOdd) {
		return fmt.Errorf(`want an absolute path without the characters ,$%%\ got %.200q`, dir)
	}
	for _, reserved := range reservedPaths {
		if Overlap(dir, reserved) {
			return fmt.Errorf("%q would hide or change %s, which the task needs", dir, reserved)
		}
	}
	return nil
}

// Overlap reports whether two clean paths are the same, or one lies below the other.
func Overlap(a, b string) bool {
	a, b = strings.TrimSuffix(a, "/")+"/", strings.TrimSuffix(b, "/")+"/"
	return strings.HasPrefix(a, b) || strings.HasPrefix(b, a)
}

// Mounts are those of one task.
type Mounts []Mount

func (ms Mounts) String() string {
	texts := make([]string, len(ms))
	for i, m := range ms {
		texts[i] = m.String()
	}
	return strings.Join(texts, ",")
}

// ParseMounts is the inverse of String.
func ParseMounts(text string) (ms Mounts, _ error) {
	for part := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' }) {
		m, err := ParseMount(part, ReadWrite, ReadOnly, Input, Results, Cache)
		if err != nil {
			return nil, err
		}
		ms = append(ms, m)
	}
	return ms, ms.Check()
}

// Check refuses mounts that conflict.
func (ms Mounts) Check() error {
	if len(ms) > MountsMax {
		return fmt.Errorf("want at most %d volumes and caches, got %d", MountsMax, len(ms))
	}
	for i, m := range ms {
		for _, other := range ms[:i] {
			if Overlap(m.Path, other.Path) {
				return fmt.Errorf("the paths %q and %q overlap", other.Path, m.Path)
			}
			if m.Name == other.Name && (m.Mode == Cache) == (other.Mode == Cache) {
				return fmt.Errorf("%s is mounted twice", m.Name)
			}
		}
	}
	return nil
}

// Volumes returns the mounts that aren't caches.
func (ms Mounts) Volumes() Mounts {
	return slices.DeleteFunc(slices.Clone(ms), func(m Mount) bool { return m.Mode == Cache })
}

// NeedBucket reports whether a task with these mounts fails on a host that can't reach the region's bucket.
func (ms Mounts) NeedBucket(clientHasInput bool) bool {
	volumes := ms.Volumes()
	if clientHasInput {
		volumes = slices.DeleteFunc(volumes, Mount.IsIn)
	}
	return len(volumes) > 0
}

// AnySaved reports whether the task writes snapshots.
func (ms Mounts) AnySaved() bool { return slices.ContainsFunc(ms, Mount.IsSaved) }

// Kept lists each snapshot once, as NAME@SNAPSHOT.
func (ms Mounts) Kept() string {
	var names []string
	for _, m := range ms.Volumes() {
		names = append(names, fmt.Sprint(m.Name, "@", m.Snapshot))
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), " ")
}

// InUse returns the values of Meta that live jobs have, by namespace, and one more for each snapshot in their KeptMeta.
func InUse(ctx context.Context, metaOfLiveJobs func(context.Context, string) (map[string][]string, error)) (map[string][]string, error) {
	used, err := metaOfLiveJobs(ctx, Meta)
	if err != nil {
		return nil, err
	}
	kept, err := metaOfLiveJobs(ctx, KeptMeta)
	for namespace, lists := range kept {
		for snapshot := range strings.FieldsSeq(strings.Join(lists, " ")) {
			used[namespace] = append(used[namespace], snapshot+":/kept:"+string(ReadOnly))
		}
	}
	return used, err
}
