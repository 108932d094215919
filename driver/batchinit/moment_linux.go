package batchinit

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/dirstream"
	"github.com/joulecloud/joule/internal/volume"
)

const (
	// quietTime is how long a file must have been left alone to be sent while the command runs.
	quietTime = 2 * time.Second
	// savingFile is locked during a save, because a request can outlive the hostd that made it.
	savingFile = ".joule-saving"
)

// moment takes snapshots of a task's volumes, /checkpoint and /out as they are at one moment (rule R1).
type moment struct {
	Files
	out           io.Writer
	history       *history
	mapped        mappings
	volumes       []*savedVolume
	hasCheckpoint bool
	request       MomentRequest
	archives      captured
}

// savedVolume is one volume of a moment.
type savedVolume struct {
	*workingCopy
	upload      *volume.Upload
	capture     *volume.Capture
	isUnchanged bool // the newest snapshot has its files
}

// SaveVolumes answers the request of that name.
func (f Files) SaveVolumes(argument string, in io.Reader, out io.Writer) error {
	var request MomentRequest
	if err := json.Unmarshal([]byte(argument), &request); err != nil {
		return err
	}
	return f.saveMoment(request, in, out, func(outcome volume.Outcome) error { return outcome.Write(out) })
}

// SaveVolume answers the request of that name, which hostd made up to release 0.6. If the files aren't fit for a snapshot, it says why.
func (f Files) SaveVolume(argument string, in io.Reader, out io.Writer) (skipped string, _ error) {
	var request VolumeRequest
	if err := json.Unmarshal([]byte(argument), &request); err != nil {
		return "", err
	}
	if f.whyTorn() != "" && hasCheckpoint(request.Mount) && f.readHistory().hasCheckpoint() {
		out = io.Discard // that hostd would make a salvaged snapshot the newest
	}
	err := f.saveMoment(MomentRequest{Volumes: []VolumeRequest{request}}, in, out, func(outcome volume.Outcome) error {
		skipped = cmp.Or(outcome.Skipped, outcome.Torn)
		return nil
	})
	return skipped, err
}

func hasCheckpoint(m volume.Mount) bool { return m.Mode == volume.Results && m.Path == CheckpointDir }

func isInCheckpoint(path string) bool { return strings.HasPrefix(path, CheckpointDir+"/") }

// hasCheckpoint reports whether the command has started with a checkpoint, or one has been copied since.
func (h *history) hasCheckpoint() bool {
	for name := range h.Files {
		if isInCheckpoint(name) {
			return true
		}
	}
	return false
}

// whyTorn returns why the command may have ended within a save, or "".
func (f Files) whyTorn() string {
	var end ending
	f.readJSON(endingFile, &end)
	return end.Torn
}

// saveMoment sends the volumes, calls report, and sends the archives.
func (f Files) saveMoment(request MomentRequest, in io.Reader, out io.Writer, report func(volume.Outcome) error) error {
	lock, err := os.Create(filepath.Join(f.TaskDir, savingFile))
	if err != nil {
		return err
	}
	defer func() { _ = lock.Close() }()
	looks := time.NewTicker(lookEvery)
	defer looks.Stop()
	for errors.Is(unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK) {
		<-looks.C
	}

	m := &moment{Files: f, out: out, history: f.readHistory(), mapped: f.findMappings(), request: request}
	defer m.archives.close()
	if request.Archives != nil {
		m.hasCheckpoint = true
		m.archives.answer.Copy = request.Archives.Have
	}
	outcome, err := m.saveVolumes(in)
	if err == nil {
		err = report(outcome)
	}
	if err != nil || request.Archives == nil || outcome.Skipped != "" || m.hasEnded() {
		return err
	}
	err = m.archives.send(out, *request.Archives, m.history)
	return errors.Join(err, f.writeJSON(historyFile, m.history))
}

func (m *moment) hasEnded() bool {
	return slices.ContainsFunc(m.request.Volumes, func(r VolumeRequest) bool { return r.HasEnded })
}

func (m *moment) saveVolumes(in io.Reader) (outcome volume.Outcome, err error) {
	isDue := m.request.Archives != nil && m.isDue(*m.request.Archives, m.history)
	for _, request := range m.request.Volumes {
		v := &savedVolume{workingCopy: m.workingCopyOf(request.Mount, &m.mapped)}
		v.IsPlain = !request.CanCompress
		v.upload, err = v.BeginUpload(in, m.out)
		if err != nil {
			return outcome, err
		}
		v.isUnchanged = request.IsCurrent && v.IsUnchanged()
		isDue = isDue || !v.isUnchanged
		m.volumes = append(m.volumes, v)
		m.hasCheckpoint = m.hasCheckpoint || hasCheckpoint(request.Mount)
	}
	if !isDue {
		return outcome, nil
	}
	if m.hasEnded() {
		return m.saveEnded()
	}
	outcome.Skipped, err = m.saveRunning()
	overwritten, wasOverwritten := errors.AsType[dirstream.OverwrittenError](err)
	if wasOverwritten {
		m.history.Overwritten[overwritten.Name] = true
		m.history.WasOverwritten = true
	}
	return outcome, errors.Join(err, m.writeJSON(historyFile, m.history))
}

// saveEnded saves what the command has left, except for a checkpoint that may be half written. The other files
// are then ahead of the checkpoint that a task would start with.
func (m *moment) saveEnded() (outcome volume.Outcome, err error) {
	torn := m.whyTorn()
	for _, v := range m.volumes {
		if torn != "" && hasCheckpoint(v.mount) {
			isOther := v.Skip
			v.Skip = func(name string) bool { return isOther(name) || isInCheckpoint("/"+name) }
		}
		v.capture, err = v.upload.Capture(nil)
		if err != nil {
			return outcome, err
		}
	}
	if m.hasCheckpoint && torn != "" {
		hasPrevious := m.history.hasCheckpoint()
		outcome = volume.Outcome{Torn: torn, IsSalvaged: hasPrevious || m.request.KnowsSalvage, IsFirst: !hasPrevious}
	}
	return outcome, m.finish()
}

// saveRunning pauses the command only to list its files, and to hold or copy those that have changed.
func (m *moment) saveRunning() (skipped string, _ error) {
	if err := m.sendAhead(); err != nil {
		return "", err
	}
	h, err := m.newHolder()
	if err != nil {
		return "", err
	}
	defer h.close()
	skipped, err = m.capture(h)
	if skipped != "" || err != nil {
		return skipped, err
	}
	if err := h.sendStaged(m.out); err != nil {
		return "", err
	}
	m.history.WasOverwritten = false
	return "", m.finish()
}

// sendAhead sends the volumes' quiet files, which could lengthen the pause. A checkpoint waits, because it is soon replaced.
func (m *moment) sendAhead() error {
	for _, v := range m.volumes {
		if v.isUnchanged || v.mount.Mode == volume.Results {
			continue
		}
		if err := v.upload.SendAhead(quietTime); err != nil {
			return err
		}
	}
	return nil
}

// capture takes all volumes in one pause.
func (m *moment) capture(h *holder) (skipped string, err error) {
	pause, skipped := m.pauseWhenFit()
	defer pause.resume()
	if skipped != "" {
		return skipped, nil
	}
	m.mapped = m.findMappings()
	h.findWriters()
	hasTicked := awaitFileClock(m.mapped.at)
	for _, v := range m.volumes {
		v.upload.Out = h.staged
		v.capture, err = v.upload.Capture(func(name string, info fs.FileInfo) (io.Reader, error) { return h.hold(v.workingCopy, name, info) })
		v.upload.Out = m.out
		if err != nil {
			return "", err
		}
	}
	if m.request.Archives != nil {
		if err := m.takeSnapshots(&m.archives, *m.request.Archives, m.history); err != nil {
			return "", err
		}
	}
	isInDoubt := !hasTicked || m.request.Archives != nil || // the archives are of a later moment
		slices.ContainsFunc(m.volumes, func(v *savedVolume) bool { return !v.capture.IsAsOf(m.mapped.at) })
	if isInDoubt && slices.ContainsFunc(m.volumes, func(v *savedVolume) bool { return !v.capture.IsCurrent() }) {
		return "", errUnpaused
	}
	if m.hasCheckpoint {
		m.history.Files = m.describeFiles(m.hasOut())
	}
	return "", nil
}

// pauseWhenFit pauses the command, and says why its files aren't fit for a resume. The caller must resume the pause.
// Volumes without a checkpoint are always fit: they have what a power cut would have left.
func (m *moment) pauseWhenFit() (_ *pause, skipped string) {
	if !m.hasCheckpoint {
		return m.pause(), ""
	}
	pause, writing := m.pauseWhenSettled(m.history, m.hasOut(), savePatience)
	if writing != "" {
		return pause, writing + " is still open for writing"
	}
	if m.Init != 0 && pause.foundNone || m.whyTorn() != "" {
		return pause, "the command isn't running"
	}
	now := history{Files: m.describeFiles(false)}
	if m.history.hasCheckpoint() && !now.hasCheckpoint() {
		return pause, CheckpointDir + " has been emptied"
	}
	return pause, ""
}

// finish sends the changed volumes' manifests.
func (m *moment) finish() error {
	for _, v := range m.volumes {
		if v.isUnchanged && v.capture.IsUnchanged {
			continue
		}
		manifest, err := v.capture.Finish()
		if err != nil {
			return err
		}
		if err := os.WriteFile(v.stateFile, manifest.Encode(true), 0o600); err != nil {
			return err
		}
	}
	return nil
}
