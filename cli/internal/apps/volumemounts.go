package apps

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/jobspec"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/filetree"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// volumeMemoryMiB is the least for a task with volumes. The init's buffers count as the task's memory.
const volumeMemoryMiB = 64

func mountFlags() []cli.Flag {
	return []cli.Flag{
		repeatedFlag("volume", "a volume, as `NAME:/PATH`, or read-only as NAME[@SNAPSHOT]:/PATH:ro; with :in, changes are allowed but not saved; may be repeated"),
		cacheFlag()}
}

func cacheFlag() cli.Flag {
	return repeatedFlag("cache", "a directory that the host may keep for your later tasks, as `NAME:/PATH`; may be repeated")
}

func isLocalDir(place string) bool { return place != "" && !bucket.IsURL(place) }

// readMounts reads mountFlags. They must leave room for the directories of --in, --out and --checkpoint.
func readMounts(in *frame.Invocation, memoryMiB int) (mounts volume.Mounts, _ error) {
	modes := map[string][]volume.Mode{"volume": {volume.ReadWrite, volume.ReadOnly, volume.Input}, "cache": {volume.Cache}}
	for _, flag := range []string{"volume", "cache"} {
		for _, text := range repeated(in, flag) {
			if text == "" && in.CLI.Command.Name == "deploy" { // it clears the setting
				continue
			}
			m, err := volume.ParseMount(text, modes[flag]...)
			mounts = append(mounts, m)
			if err == nil {
				err = mounts.Check()
			}
			for _, dir := range []string{bucket.In, bucket.Out, bucket.Checkpoint} {
				if err == nil && in.CLI.String(dir) != "" && volume.Overlap(m.Path, "/"+dir) {
					err = fmt.Errorf("%q overlaps with the directory of --%s", m.Path, dir)
				}
			}
			if source, _, _ := strings.Cut(text, ":"); err != nil && flag == "volume" && strings.ContainsAny(source, `./\~`) {
				return nil, frame.Invalidf(frame.HintLocalDir, "--%s: %v", flag, err)
			}
			if err != nil {
				return nil, frame.Invalidf("", "--%s: %v", flag, err)
			}
		}
	}
	const forDirectories = 3
	if len(mounts) > volume.MountsMax-forDirectories {
		return nil, frame.Invalidf("", "--volume, --cache: give at most %d (got %d)", volume.MountsMax-forDirectories, len(mounts))
	}
	if len(mounts.Volumes()) > 0 {
		return mounts, checkMemoryForVolumes("--volume", memoryMiB)
	}
	return mounts, nil
}

func checkMemoryForVolumes(what string, memoryMiB int) error {
	if memoryMiB < volumeMemoryMiB {
		return frame.Invalidf("", "--memory: must be at least %d with %s (got %d)", volumeMemoryMiB, what, memoryMiB)
	}
	return nil
}

// pinned is what a job's volumes have at its submission.
type pinned struct {
	bytes    uint64
	files    uint64
	contents string // their paths and hashes

	snapshots  []*joulev1.VolumeSnapshot // of the volumes that exist; nil for an empty one
	unfinished []string                  // says which runs are writing the volumes whose newest snapshots were chosen
}

// pin chooses the snapshots of read-only volumes, refuses a volume that another run is writing, and narrows
// suppliers to those that may have all volumes.
func (vs *volumes) pin(mounts volume.Mounts, suppliers *[]string) (p pinned, _ error) {
	for i, m := range mounts {
		if m.Mode == volume.Cache {
			continue
		}
		found, err := vs.list(m.Name)
		if m.IsSaved() && frame.ExitCode(err) == frame.ExitNotFound { // the run creates it
			continue
		}
		if err != nil {
			return p, fmt.Errorf("--volume: %w", err)
		}
		v := found.Volumes[0]
		if m.IsSaved() && v.Writer != "" {
			return p, frame.Failf(frame.ExitConflict, "wait for that run, or add :ro", "--volume: %s is being written by %s", m.Name, v.Writer)
		}
		common, isAnyLeft := jobspec.CommonSuppliers(*suppliers, v.OnlySuppliers)
		if !isAnyLeft {
			return p, frame.Invalidf("", "--volume: no supplier is left: %s is only for %s", m.Name, strings.Join(v.OnlySuppliers, ", "))
		}
		*suppliers = common
		chosen := vs.remote(m.Name, "")
		if err := chosen.Choose(vs.in.CLI.Context, m.Snapshot); err != nil {
			return p, fmt.Errorf("--volume: %w", err)
		}
		if !m.IsSaved() {
			mounts[i].Snapshot = chosen.Head.GetId()
		}
		if m.Snapshot == 0 && v.Writer != "" {
			p.unfinished = append(p.unfinished, m.Name+" is being written by "+v.Writer)
		}
		p.snapshots = append(p.snapshots, chosen.Head)
		p.bytes += chosen.Head.GetBytes()
		p.files += chosen.Head.GetFiles()
		p.contents += fmt.Sprintf(" %q %s", m.Path, chosen.Head.GetContentHash())
	}
	return p, nil
}

// askForDisk keeps a job off the hosts whose limit is too low for its volumes, unless --disk says what it needs.
func (p *pinned) askForDisk(in *frame.Invocation, diskMiB *int) {
	const everyHostMiB = 1024
	if mib := int(p.bytes >> 20); mib > everyHostMiB && !in.CLI.IsSet("disk") {
		*diskMiB += mib + everyHostMiB
	}
}

// warnOfMemory tells of lists of files that may not fit into a task's memory. It doesn't refuse, because short names need less.
func (p *pinned) warnOfMemory(in *frame.Invocation, memoryMiB int) {
	const buffersMiB, bytesPerFile, filesPerGiB = 32, 2 << 10, 700 // a large file's pieces count too
	files := p.files + (p.bytes>>30)*filesPerGiB
	neededMiB := buffersMiB + int(files*bytesPerFile>>20)
	if neededMiB > memoryMiB {
		in.Hint("the task may run out of memory: copying %s takes up to %d MiB beside the command, and --memory is %d", render.Count(p.files, "file"), neededMiB, memoryMiB)
	}
}

// putInput stores the directory of --in. Each directory of each machine has a volume, so only changes are sent.
func (vs *volumes) putInput(dir string, skip func(name string) bool, p *pinned, isQuiet bool) (volume.Mount, error) {
	machine, _ := os.Hostname() // without these two, directories share a volume
	path, _ := filepath.Abs(dir)
	name := fmt.Sprintf("%s%.6x", volume.InputPrefix, sha256.Sum256([]byte(machine+"\x00"+path)))
	s, err := vs.put(name, "--in", &volume.Copy{Dir: dir, Skip: skip})
	if err != nil {
		return volume.Mount{}, err
	}
	if !isQuiet {
		vs.saySent("--in", s)
	}
	p.bytes += s.Bytes
	p.files += s.Files
	p.contents += " /in " + s.ContentHash
	return volume.Mount{Name: name, Snapshot: s.Id, Path: "/" + bucket.In, Mode: volume.Input}, nil
}

// dialVolumesOfRun makes sure that the volumes are those of the job's owner.
func dialVolumesOfRun(in *frame.Invocation, o *frame.JobOptions) (*volumes, error) {
	vs, err := dialVolumes(in)
	if err == nil && o.Namespace != "" && o.Namespace != vs.customer.Namespace {
		return nil, frame.Invalidf("", "--customer: missing, and the volumes must be those of the owner of namespace %q", o.Namespace)
	}
	return vs, err
}

// provideVolumes prepares a run's volumes, and moves the local --in of a detached run into the region's bucket.
// An attached run sends --in that way too if it can, and otherwise straight to the host.
func provideVolumes(in *frame.Invocation, o *frame.JobOptions, serverAnswers bool) error {
	isNeeded := len(o.Mounts.Volumes()) > 0 || o.Detach && isLocalDir(o.In)
	if !isNeeded && (!isLocalDir(o.In) || !serverAnswers || o.MemoryMiB < volumeMemoryMiB || !isSmallDir(o.In, o.InSkip)) {
		return nil
	}
	vs, err := dialVolumesOfRun(in, o)
	if err != nil && !isNeeded {
		return nil
	}
	if err != nil {
		return err
	}
	p, err := vs.pin(o.Mounts, &o.Suppliers)
	if err != nil {
		return err
	}
	p.askForDisk(in, &o.Requires.DiskMiB)
	defer p.warnOfMemory(in, o.MemoryMiB) // with the files of --in
	if !isLocalDir(o.In) || !o.Detach && !isSmallDir(o.In, o.InSkip) {
		return nil
	}
	vs.hasFallback = !o.Detach
	input, err := vs.putInput(o.In, o.InSkip, &p, !o.Detach)
	if err != nil && (o.Detach || in.CLI.Err() != nil) {
		return err
	}
	if err == nil {
		o.Mounts = append(o.Mounts, input)
	}
	if o.Detach {
		o.In = ""
	}
	return nil
}

// provideMapVolumes gives a map's workers their volumes and --in, and returns a fingerprint of the files.
func provideMapVolumes(in *frame.Invocation, s *app.Spec) (string, error) {
	if len(s.Mounts.Volumes()) == 0 && !in.CLI.IsSet("in") {
		return "", nil
	}
	vs, err := dialVolumes(in)
	if err != nil {
		return "", err
	}
	p, err := vs.pin(s.Mounts, &s.OnlySuppliers)
	if err != nil {
		return "", err
	}
	if in.CLI.IsSet("in") {
		isOmitted, err := chooseFiles(in, "--in", in.CLI.String("in"), true)
		if err != nil {
			return "", err
		}
		input, err := vs.putInput(in.CLI.String("in"), skippedByMap(in, isOmitted), &p, false)
		if err != nil {
			return "", err
		}
		s.Mounts = append(s.Mounts, input)
	}
	p.askForDisk(in, &s.Requires.DiskMiB)
	p.warnOfMemory(in, s.MemoryMiB)
	if !in.CLI.IsSet("start-limit") {
		const bytesPerSecond = 2_500_000 // 20 Mbit/s, as for images
		s.StartLimit = min(s.StartLimit+time.Duration(p.bytes/bytesPerSecond)*time.Second, 2*time.Hour)
	}
	s.MakeWorkers(!in.CLI.IsSet("port")) // again, with the snapshots
	return p.contents, nil
}

// skippedByMap leaves the omitted files out of --in, and the output with its state file, which grow while the program must stay the same.
func skippedByMap(in *frame.Invocation, isOmitted func(name string) bool) func(name string) bool {
	dir, _ := filepath.Abs(in.CLI.String("in"))
	output, _ := filepath.Abs(in.CLI.String("output"))
	return func(name string) bool {
		return isOmitted(name) || strings.TrimSuffix(filepath.Join(dir, name), ".joule-map") == output
	}
}

// readMapMounts reads what provideMapVolumes needs.
func readMapMounts(in *frame.Invocation, s *app.Spec) (err error) {
	s.Mounts, err = readMounts(in, s.MemoryMiB)
	switch dir := in.CLI.String("in"); {
	case err != nil:
		return err
	case s.Mounts.AnySaved():
		return frame.Invalidf("add :ro", "--volume: a map's workers can only read a volume")
	case !in.CLI.IsSet("in"):
		return nil
	case !isDir(dir):
		return frame.Invalidf("", "--in: must be a directory of this machine (got %q)", frame.Short(dir))
	}
	return checkMemoryForVolumes("--in", s.MemoryMiB)
}

// isSmallDir reports whether a directory's snapshot takes little of the quota, and of a task's memory.
func isSmallDir(dir string, skip func(name string) bool) bool {
	const bytesMax, filesMax = 1 << 30, 10_000
	var bytes, files int64
	err := filetree.Walk(dir, skip, func(e filetree.Entry) error {
		bytes, files = bytes+e.Info.Size(), files+1
		if bytes > bytesMax || files > filesMax {
			return fs.ErrInvalid
		}
		return nil
	})
	return err == nil
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}
