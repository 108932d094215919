// Package mapper sends each input of `joule map` to a pool's address, and writes the results in order. It keeps
// its progress in the output file, so that a second run continues where the first one ended.
package mapper

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"iter"
	"mime"
	"os"
	"path"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
)

// bodyBytesMax bounds one input and one result.
const bodyBytesMax = 64 << 20

// input is a line or a file.
type input struct {
	line int64  // its number in the input file; 0: it is a file
	file string // its path in the input directory
	body []byte
}

func (in *input) checksum() string { return fmt.Sprintf("%08x", crc32.ChecksumIEEE(in.body)) }

func (in *input) contentType() string {
	switch {
	case in.file == "" && json.Valid(in.body):
		return "application/json"
	case in.file == "":
		return "text/plain; charset=utf-8"
	}
	if known := mime.TypeByExtension(path.Ext(in.file)); known != "" {
		return known
	}
	return "application/octet-stream"
}

// Inputs are the lines of a file or stream, or the files of a directory.
type Inputs struct {
	Total int64 // -1: a stream, whose length isn't known
	all   iter.Seq2[input, error]
}

// OpenInputs checks and counts a file's lines or a directory's files. "-" is stdin, which is checked as it is read.
func OpenInputs(name string, stdin io.Reader) (*Inputs, error) {
	if name == "-" {
		return &Inputs{Total: -1, all: lines(stdin)}, nil
	}
	info, err := os.Stat(name)
	if err != nil {
		return nil, err
	}
	inputs := &Inputs{all: fileLines(name)}
	counted := inputs.all
	if info.IsDir() {
		inputs.all, counted = files(os.DirFS(name), true), files(os.DirFS(name), false)
	} else if !info.Mode().IsRegular() { // a pipe can be read only once
		inputs.Total = -1
		return inputs, nil
	}
	for _, err := range counted {
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		inputs.Total++
	}
	return inputs, nil
}

func fileLines(name string) iter.Seq2[input, error] {
	return func(yield func(input, error) bool) {
		f, err := os.Open(name)
		if err != nil {
			yield(input{}, err)
			return
		}
		defer func() { _ = f.Close() }()
		lines(f)(yield)
	}
}

// lines yields the lines that aren't blank, as UTF-8 without their line ends.
func lines(r io.Reader) iter.Seq2[input, error] {
	return func(yield func(input, error) bool) {
		scanner := bufio.NewScanner(decoded(r))
		scanner.Buffer(make([]byte, 64<<10), bodyBytesMax)
		scanner.Split(splitLines)
		number := int64(1)
		for ; scanner.Scan(); number++ {
			line := bytes.TrimPrefix(scanner.Bytes(), []byte("\ufeff")) // also where files were concatenated
			if !utf8.Valid(line) || bytes.IndexByte(line, 0) >= 0 {
				yield(input{}, fmt.Errorf("line %d isn't UTF-8 text: save the file as UTF-8, or put binary inputs into a directory", number))
				return
			}
			if len(bytes.TrimSpace(line)) > 0 && !yield(input{line: number, body: bytes.Clone(line)}, nil) {
				return
			}
		}
		err := scanner.Err()
		if errors.Is(err, bufio.ErrTooLong) {
			err = fmt.Errorf("line %d is longer than %d MiB", number, bodyBytesMax>>20)
		}
		if err != nil {
			yield(input{}, err)
		}
	}
}

// decoded converts UTF-16 to UTF-8. It recognizes UTF-16 by a byte-order mark, or by a first character with a zero byte.
func decoded(r io.Reader) io.Reader {
	buffered := bufio.NewReader(r)
	head, _ := buffered.Peek(2) // the scanner gets the error again
	switch {
	case len(head) < 2:
		return buffered
	case head[0] == 0xff && head[1] == 0xfe, head[0] != 0 && head[1] == 0:
		return unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM).NewDecoder().Reader(buffered)
	case head[0] == 0xfe && head[1] == 0xff, head[0] == 0 && head[1] != 0:
		return unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM).NewDecoder().Reader(buffered)
	}
	return buffered
}

// splitLines is bufio.ScanLines for LF, CRLF and CR.
func splitLines(data []byte, atEOF bool) (advance int, line []byte, _ error) {
	end := bytes.IndexAny(data, "\r\n")
	switch {
	case end < 0 && atEOF && len(data) > 0:
		return len(data), data, nil
	case end < 0, data[end] == '\r' && end+1 == len(data) && !atEOF:
		return 0, nil, nil
	case bytes.HasPrefix(data[end:], []byte("\r\n")):
		return end + 2, data[:end], nil
	}
	return end + 1, data[:end], nil
}

// files yields a directory's files in lexical order, except for hidden ones. Without read, it leaves their bodies out.
func files(dir fs.FS, read bool) iter.Seq2[input, error] {
	return func(yield func(input, error) bool) {
		err := fs.WalkDir(dir, ".", func(name string, entry fs.DirEntry, err error) error {
			hidden := err == nil && name != "." && strings.HasPrefix(entry.Name(), ".")
			if hidden && entry.IsDir() {
				return fs.SkipDir
			}
			if err != nil || hidden || entry.IsDir() {
				return err
			}
			info, err := fs.Stat(dir, name) // follows a link
			if err != nil || !info.Mode().IsRegular() {
				return err
			}
			if info.Size() > bodyBytesMax {
				return fmt.Errorf("%s is larger than %d MiB", name, bodyBytesMax>>20)
			}
			in := input{file: name}
			if read {
				in.body, err = fs.ReadFile(dir, name)
			}
			if err == nil && !yield(in, nil) {
				return fs.SkipAll
			}
			return err
		})
		if err != nil {
			yield(input{}, err)
		}
	}
}
