package taskconfig

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/joulecloud/joule/internal/linuxnames"
)

// MountKey is a mount block.
type MountKey struct {
	Type     string `codec:"type"` // "volume" unless it is set, as Docker has it
	Target   string `codec:"target"`
	Source   string `codec:"source"`
	ReadOnly bool   `codec:"readonly"`
	Volume   *struct {
		NoCopy bool `codec:"no_copy"`
		Driver *struct {
			Name    string `codec:"name"`
			Options any    `codec:"options"`
		} `codec:"driver_config"`
	} `codec:"volume_options"`
	Tmpfs *struct {
		Bytes int64  `codec:"size"`
		Mode  uint32 `codec:"mode"`
	} `codec:"tmpfs_options"`

	// Of a model:
	Include    *[]string `codec:"include"` // a pointer, so that the type stays comparable
	Endpoint   string    `codec:"endpoint"`
	AuthSecret string    `codec:"auth_secret"`
}

// Dirs are a task's directories on the host.
type Dirs struct{ Task, Alloc, Local, Secrets string }

// hostPath resolves a mount's source to a path on the host. A relative path is below the
// task's directory. A path as the task sees it, such as ${NOMAD_TASK_DIR}, maps to the same
// directory on the host. Any other path is the host's, and hostd checks it against the
// supplier's allow_paths.
func (d Dirs) hostPath(source string) string {
	for at, dir := range map[string]string{"/alloc": d.Alloc, "/local": d.Local, "/secrets": d.Secrets} {
		if rest, ok := strings.CutPrefix(path.Clean(source), at); ok && (rest == "" || rest[0] == '/') {
			return path.Join(dir, rest)
		}
	}
	if path.IsAbs(source) {
		return path.Clean(source)
	}
	return path.Join(d.Task, source)
}

// nomadPrivate lists the entries of a task's directory that a job may not mount, since
// Nomad hides their content from the task.
var nomadPrivate = []string{"private", "hosts", "resolv.conf"}

// CheckSource refuses a clean path on the host that is the task's directory, or Nomad's part of it.
func CheckSource(taskDir, source string) error {
	rel, inside := strings.CutPrefix(source, taskDir+"/")
	first, _, _ := strings.Cut(rel, "/")
	if source == taskDir {
		rel = "."
	} else if !inside || !slices.Contains(nomadPrivate, first) {
		return nil
	}
	return fmt.Errorf("volumes: of the task's directory, only what is in it can be mounted, and not %q (got %q)", nomadPrivate, rel)
}

// dockerVolumes is where named volumes are kept in the group's shared directory. A sticky
// ephemeral_disk migrates this part.
const dockerVolumes = "data/volumes"

// adviceDriver is for volumes that a plugin of Docker's would make.
const adviceDriver = "there are no volume drivers of Docker's here: use a plain named volume, which lasts as long as the allocation, or a host volume (volume_mount) if the operator allows those"

var volumeName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]*$`)

// dockerVolume converts a named volume. It belongs to the group and, as with Docker,
// survives a restart of the task.
func (m *MountKey) dockerVolume(dirs Dirs) (Volume, error) {
	v := Volume{HostPath: path.Join(dirs.Alloc, dockerVolumes, m.Source), TaskPath: m.Target, ReadOnly: m.ReadOnly, Make: true, Fill: true}
	if o := m.Volume; o != nil {
		v.Fill = !o.NoCopy
		if d := o.Driver; d != nil && (d.Name != "" && d.Name != "local" || d.Options != nil) {
			return v, fmt.Errorf("%s (got driver %q)", adviceDriver, d.Name)
		}
	}
	if !volumeName.MatchString(m.Source) {
		return v, fmt.Errorf("source must be the volume's name, of letters, digits, dots and dashes; a path takes type = \"bind\" (got %q)", m.Source)
	}
	return v, nil
}

// volumeModes are the options that may follow a volume. Only the access mode has an effect.
// Propagation doesn't matter, since tasks can't mount.
var volumeModes = []string{"", "rw", "ro", "z", "Z", "U", "nocopy", "cached", "delegated", "consistent",
	"private", "rprivate", "slave", "rslave", "shared", "rshared", "bind", "rbind", "exec", "nosuid", "nodev"}

// jobVolumes converts the volumes key and the bind and volume mount blocks.
func (k *PeerKeys) jobVolumes(dirs Dirs) ([]Volume, error) {
	var out []Volume
	var faults []error
	add := func(field string, v Volume) {
		if !path.IsAbs(v.TaskPath) {
			faults = append(faults, fmt.Errorf("%s: the path in the task must be absolute (got %q)", field, v.TaskPath))
			return
		}
		out = append(out, v)
	}
	if k.VolumeDriver != "" && k.VolumeDriver != "local" {
		faults = append(faults, fmt.Errorf("volume_driver: %s (got %q)", adviceDriver, k.VolumeDriver))
	}
	for i, text := range k.Volumes {
		field := fmt.Sprintf("volumes[%d]", i)
		parts := strings.SplitN(text, ":", 3)
		if len(parts) < 2 || parts[0] == "" {
			faults = append(faults, fmt.Errorf("%s: must be \"local/path:/path/in/task\" (got %q)", field, text))
			continue
		}
		v := Volume{HostPath: dirs.hostPath(parts[0]), TaskPath: parts[1], Make: true}
		if len(parts) == 3 {
			for mode := range strings.SplitSeq(parts[2], ",") {
				if !slices.Contains(volumeModes, mode) {
					faults = append(faults, fmt.Errorf("%s: must end with \"ro\", \"rw\" or neither (got %q)", field, text))
				}
				v.ReadOnly = v.ReadOnly || mode == "ro"
			}
		}
		add(field, v)
	}
	for i, m := range slices.Concat(k.Mount, k.Mounts) {
		field := fmt.Sprintf("mount[%d]", i)
		switch {
		case m.Type == "tmpfs", m.Type == "model":
		case m.Type == "" || m.Type == "volume":
			v, err := m.dockerVolume(dirs)
			if err != nil {
				faults = append(faults, fmt.Errorf("%s: %w", field, err))
				continue
			}
			add(field, v)
		case m.Type != "bind":
			faults = append(faults, fmt.Errorf("%s: type must be \"bind\", \"volume\", \"tmpfs\" or \"model\" (got %q)", field, m.Type))
		case m.Source == "":
			faults = append(faults, fmt.Errorf("%s: a bind mount must have a source, such as \"local/conf\"", field))
		default:
			add(field, Volume{HostPath: dirs.hostPath(m.Source), TaskPath: m.Target, ReadOnly: m.ReadOnly})
		}
	}
	return out, errors.Join(faults...)
}

// jobTmpfs converts the tmpfs key and the tmpfs mount blocks.
func (k *PeerKeys) jobTmpfs() ([]Tmpfs, error) {
	var out []Tmpfs
	var faults []error
	for i, text := range k.Tmpfs {
		at, options, _ := strings.Cut(text, ":")
		m := Tmpfs{TaskPath: at}
		err := error(nil)
		for o := range strings.SplitSeq(options, ",") {
			switch name, value, _ := strings.Cut(o, "="); name {
			case "size":
				m.Bytes, err = parseSize(value)
			case "mode":
				var mode uint64
				mode, err = strconv.ParseUint(value, 8, 12)
				m.Mode = uint32(mode)
			case "", "rw", "noexec", "nosuid", "nodev", "rprivate", "private", "tmpcopyup", "notmpcopyup":
			default:
				err = errors.New("no such option here")
			}
			if err != nil {
				break
			}
		}
		if err != nil || !path.IsAbs(at) {
			faults = append(faults, fmt.Errorf("tmpfs[%d]: must be \"/path\" or \"/path:size=64m,mode=1777\" (got %q)", i, text))
		}
		out = append(out, m)
	}
	for i, m := range slices.Concat(k.Mount, k.Mounts) {
		if m.Type != "tmpfs" {
			continue
		}
		if m.Source != "" || !path.IsAbs(m.Target) {
			faults = append(faults, fmt.Errorf("mount[%d]: a tmpfs has an absolute target and no source (got %q and %q)", i, m.Target, m.Source))
		}
		t := Tmpfs{TaskPath: m.Target}
		if m.Tmpfs != nil {
			t.Bytes, t.Mode = m.Tmpfs.Bytes, m.Tmpfs.Mode
		}
		out = append(out, t)
	}
	return out, errors.Join(faults...)
}

// checkMounts refuses the sources and targets that no host mounts.
func checkMounts(s *Settings, dirs Dirs) (faults []error) {
	checkTarget := func(field, target string) {
		if linuxnames.IsSystemPath(target) {
			faults = append(faults, fmt.Errorf("%s: would cover the task's own /, /dev, /proc or /sys: choose another target (got %q)", field, target))
		}
	}
	for _, v := range s.Volumes {
		faults = append(faults, CheckSource(dirs.Task, v.HostPath))
		checkTarget("volumes", v.TaskPath)
	}
	for _, m := range s.Tmpfs {
		checkTarget("tmpfs", m.TaskPath)
	}
	for _, m := range s.Models {
		checkTarget("mount", m.TaskPath)
	}
	return faults
}
