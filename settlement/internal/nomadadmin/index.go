package nomadadmin

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"
)

// rewrite returns a snapshot of Nomad's with an edited state, and a Raft index that is at least the time in milliseconds.
// Nomad's clients ignore every answer whose index isn't above the last that they saw, and they have seen changes after
// the snapshot. No cluster makes a thousand writes a second on average, so the time is above all of those.
func rewrite(snapshot []byte, edit func(state []byte) ([]byte, error)) ([]byte, error) {
	files, err := unpack(snapshot)
	if err != nil {
		return nil, err
	}
	state, err := edit(files["state.bin"])
	if err != nil {
		return nil, err
	}
	meta, err := updateMeta(files["meta.json"], uint64(time.Now().UnixMilli()), len(state))
	if err != nil {
		return nil, err
	}
	files["meta.json"], files["state.bin"] = meta, state
	files["SHA256SUMS"] = fmt.Appendf(nil, "%x  meta.json\n%x  state.bin\n", sha256.Sum256(meta), sha256.Sum256(state))
	var out bytes.Buffer
	zipped := gzip.NewWriter(&out)
	to := tar.NewWriter(zipped)
	for _, name := range []string{"meta.json", "state.bin", "SHA256SUMS"} {
		if err := to.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(files[name]))}); err != nil {
			return nil, err
		}
		if _, err := to.Write(files[name]); err != nil {
			return nil, err
		}
	}
	if err := errors.Join(to.Close(), zipped.Close()); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

func unpack(snapshot []byte) (map[string][]byte, error) {
	unzipped, err := gzip.NewReader(bytes.NewReader(snapshot))
	if err != nil {
		return nil, err
	}
	files := map[string][]byte{}
	for from := tar.NewReader(unzipped); ; {
		header, err := from.Next()
		if errors.Is(err, io.EOF) {
			return files, nil
		}
		if err != nil {
			return nil, err
		}
		files[header.Name], err = io.ReadAll(from)
		if err != nil {
			return nil, err
		}
	}
}

// updateMeta sets the state's size, and raises the index from which Raft goes on.
func updateMeta(meta []byte, index uint64, size int) ([]byte, error) {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(meta, &fields); err != nil {
		return nil, err
	}
	old, err := strconv.ParseUint(string(fields["Index"]), 10, 64)
	if err != nil {
		return nil, fmt.Errorf("meta.json: Index: %w", err)
	}
	fields["Index"] = strconv.AppendUint(nil, max(old, index), 10)
	fields["Size"] = strconv.AppendInt(nil, int64(size), 10)
	return json.Marshal(fields)
}
