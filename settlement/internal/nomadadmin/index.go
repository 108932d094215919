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
)

// withIndex returns a snapshot of Nomad's whose Raft index is at least index. Nomad's clients ignore every
// answer whose index isn't above the last that they saw, and they have seen changes after the snapshot.
// Raft goes on from the index in the snapshot's meta.json.
func withIndex(snapshot []byte, index uint64) ([]byte, error) {
	unzipped, err := gzip.NewReader(bytes.NewReader(snapshot))
	if err != nil {
		return nil, err
	}
	var out, sums bytes.Buffer
	zipped := gzip.NewWriter(&out)
	from, to := tar.NewReader(unzipped), tar.NewWriter(zipped)
	for {
		header, err := from.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		content, err := io.ReadAll(from)
		if err != nil {
			return nil, err
		}
		switch header.Name {
		case "meta.json":
			content, err = raiseIndex(content, index)
		case "SHA256SUMS": // the last file
			content = bytes.Clone(sums.Bytes())
		}
		if err != nil {
			return nil, err
		}
		_, _ = fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(content), header.Name)
		header.Size = int64(len(content))
		if err := to.WriteHeader(header); err != nil {
			return nil, err
		}
		if _, err := to.Write(content); err != nil {
			return nil, err
		}
	}
	if err := errors.Join(to.Close(), zipped.Close()); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

func raiseIndex(meta []byte, index uint64) ([]byte, error) {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(meta, &fields); err != nil {
		return nil, err
	}
	old, err := strconv.ParseUint(string(fields["Index"]), 10, 64)
	if err != nil {
		return nil, fmt.Errorf("meta.json: Index: %w", err)
	}
	fields["Index"] = strconv.AppendUint(nil, max(old, index), 10)
	return json.Marshal(fields)
}
