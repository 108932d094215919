package transfer

import (
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/filetree"
)

// escapedSuffix marks a part of a key as percent-encoded, so that other keys need no escapes.
const escapedSuffix = ".joulename"

var (
	// notInXML matches the characters that a bucket's listing can't hold.
	notInXML = regexp.MustCompile(`[^\t\n\r -\x{FFFD}\x{10000}-\x{10FFFF}]`)
	// toEscape has U+FFFD because that matches the bytes that aren't UTF-8.
	toEscape = regexp.MustCompile(`[%\\\x{FFFD}]|` + notInXML.String())
)

// keyOf returns the key of a file's object, with a suffix, and whether a bucket can store it.
func keyOf(name, suffix string) (key string, fits bool) {
	const partBytesMax = 255 // of SeaweedFS, and of the file that becomes a link
	const nameBytesMax = 1024
	if len(name) > nameBytesMax { // a task chooses the name, and escape is slow for a huge one
		return "", false
	}
	key = mapParts(name, escape) + suffix
	isLong := func(part string) bool { return len(part) > partBytesMax }
	return key, bucket.CheckName(key) == nil && !slices.ContainsFunc(strings.Split(key, "/"), isLong)
}

// nameOf returns the name of an object's file. A link's file keeps its suffix.
func nameOf(key string) string {
	stem := strings.TrimSuffix(key, filetree.LinkSuffix)
	return mapParts(stem, unescape) + key[len(stem):]
}

func mapParts(path string, change func(string) string) string {
	parts := strings.Split(path, "/")
	for i, part := range parts {
		parts[i] = change(part)
	}
	return strings.Join(parts, "/")
}

// escape changes a name that can't be in a key, or that would come back as something else.
func escape(part string) string {
	isName := part != "" && part != "." && part != ".." && !strings.Contains(part, "\x00")
	isKey := bucket.CheckName(part) == nil && !notInXML.MatchString(part) && !strings.Contains(part, `\`) // SeaweedFS makes it a slash
	if !isName || isKey && !strings.HasSuffix(part, filetree.LinkSuffix) && unescape(part) == part {
		return part
	}
	return toEscape.ReplaceAllStringFunc(part, url.PathEscape) + escapedSuffix
}

// unescape changes only what escape can have written.
func unescape(part string) string {
	encoded, isMarked := strings.CutSuffix(part, escapedSuffix)
	name, err := url.PathUnescape(encoded)
	if !isMarked || err != nil || escape(name) != part {
		return part
	}
	return name
}
