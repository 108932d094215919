// Package textfile reads text as people save and copy it: with a byte-order mark, as
// UTF-16, with the line ends of other systems, with invisible characters around a
// word. What is none of that is refused with the cause.
package textfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Size limits: ConfigMax for a configuration file, BytesMax for the files that it names,
// such as tokens and certificates.
const (
	ConfigMax = 1 << 20
	BytesMax  = 16 << 20
)

// Read reads a file and decodes it. Its errors name the file.
func Read(path string) ([]byte, error) { return read(path, BytesMax) }

func read(path string, most int64) ([]byte, error) {
	b, err := ReadBytes(path, most)
	if err != nil {
		return nil, err
	}
	if b, err = Decode(b); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return b, nil
}

// ReadBytes reads a file as it is, unless it has more than so many bytes.
func ReadBytes(path string, most int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err == nil && info.Mode().IsRegular() && info.Size() > most {
		return nil, errors.Join(fmt.Errorf("%s: has %d bytes, more than %d MiB", path, info.Size(), most>>20), f.Close())
	}
	b, err := io.ReadAll(io.LimitReader(f, most+1)) // a pipe has no size
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	if int64(len(b)) > most {
		return nil, fmt.Errorf("%s: has more than %d MiB", path, most>>20)
	}
	return b, nil
}

// Decode returns text as UTF-8 without a byte-order mark and with plain line ends.
func Decode(b []byte) ([]byte, error) {
	switch {
	case bytes.HasPrefix(b, []byte{0xef, 0xbb, 0xbf}):
		b = b[3:]
	case bytes.HasPrefix(b, []byte{0xff, 0xfe}):
		return fromUTF16(b[2:], binary.LittleEndian)
	case bytes.HasPrefix(b, []byte{0xfe, 0xff}):
		return fromUTF16(b[2:], binary.BigEndian)
	case len(b) >= 4 && b[0] != 0 && b[1] == 0 && b[2] != 0 && b[3] == 0:
		return fromUTF16(b, binary.LittleEndian)
	case len(b) >= 4 && b[0] == 0 && b[1] != 0 && b[2] == 0 && b[3] != 0:
		return fromUTF16(b, binary.BigEndian)
	}
	if at := firstInvalid(b); at >= 0 {
		line := 1 + bytes.Count(b[:at], []byte{'\n'})
		if b[at] == 0 {
			return nil, fmt.Errorf("line %d: has a NUL byte, so this is no text", line)
		}
		return nil, fmt.Errorf("line %d: the byte 0x%02X is not UTF-8: save the file as UTF-8", line, b[at])
	}
	return plainLines(b), nil
}

// firstInvalid returns the offset of the first NUL or invalid UTF-8, or -1.
func firstInvalid(b []byte) int {
	nul := bytes.IndexByte(b, 0)
	if utf8.Valid(b) {
		return nul
	}
	for at := 0; ; {
		r, size := utf8.DecodeRune(b[at:])
		if r == utf8.RuneError && size == 1 || r == 0 {
			return at
		}
		at += size
	}
}

func fromUTF16(b []byte, order binary.ByteOrder) ([]byte, error) {
	if len(b)%2 != 0 {
		return nil, errors.New("is cut off in the middle of a UTF-16 character")
	}
	units := make([]uint16, len(b)/2)
	for i := range units {
		units[i] = order.Uint16(b[2*i:])
	}
	text := []byte(string(utf16.Decode(units)))
	if bytes.ContainsRune(text, utf8.RuneError) || bytes.IndexByte(text, 0) >= 0 {
		return nil, errors.New("looks like UTF-16 and isn't: save it as UTF-8")
	}
	return plainLines(text), nil
}

func plainLines(b []byte) []byte {
	if bytes.IndexByte(b, '\r') < 0 {
		return b
	}
	return bytes.ReplaceAll(bytes.ReplaceAll(b, []byte("\r\n"), []byte("\n")), []byte("\r"), []byte("\n"))
}

// Trim removes white space and invisible characters from both ends, as copying from a page
// or a chat adds them.
func Trim(s string) string {
	return strings.TrimFunc(s, func(r rune) bool { return unicode.IsSpace(r) || hidden(r) })
}

// Hidden returns the first invisible character of s as an escape such as \u200b, or "". An
// ordinary space counts as visible.
func Hidden(s string) string {
	for _, r := range s {
		if r != ' ' && (hidden(r) || unicode.IsSpace(r) || unicode.In(r, unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point)) {
			return strings.Trim(strconv.QuoteRuneToASCII(r), "'")
		}
	}
	return ""
}

// CheckPasted refuses an address, reference or name that isn't what it looks like: one
// with an invisible character, or a blank at an end. Its error names the field and the value.
func CheckPasted(field, value string) error {
	if c := Hidden(value); c != "" {
		return fmt.Errorf("%s: has the invisible character %s in it (got %+.80q): type it anew", field, c, value)
	}
	if strings.TrimSpace(value) != value {
		return fmt.Errorf("%s: begins or ends with a blank (got %+.80q)", field, value)
	}
	return nil
}

func hidden(r rune) bool { return !unicode.IsGraphic(r) || unicode.Is(unicode.Cf, r) }
