package receipt

import (
	"bytes"
	"io"
	"mime/quotedprintable"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

// Split returns the receipts of a text in which several were joined. It returns at least one text.
func Split(text []byte) (receipts [][]byte) {
	const beforeHeader = "> \t\ufeff"
	start := 0
	for at := 0; ; at += len(fileHeader) {
		next := bytes.Index(text[at:], []byte(fileHeader))
		if next < 0 {
			break
		}
		at += next
		end := len(bytes.TrimRight(text[:at], beforeHeader))
		if end > start {
			receipts = append(receipts, Tidy(text[start:end:end]))
			start = end
		}
	}
	receipts = append(receipts, Tidy(text[start:]))
	for i := range receipts {
		receipts[i] = bytes.TrimPrefix(receipts[i], []byte("\ufeff"))
	}
	return receipts
}

// textAfterSignatures returns what follows the last signature's line.
func textAfterSignatures(signed []byte) string {
	last := bytes.LastIndex(signed, []byte("\n— "))
	if last < 0 {
		return ""
	}
	_, after, _ := bytes.Cut(signed[last+1:], []byte("\n"))
	return string(bytes.TrimSpace(after))
}

var quoteMarks = regexp.MustCompile(`(?m)^(> ?)+`)

// lineKeys begin the lines of headers, documents and seals, after their first.
var lineKeys = strings.Fields(`period salt day customer supplier host task opened closed usage pool standby cost charged rate
	fee-ppm fee paid signed previous ends balance line document amount to ref reason for voided remedy month item tax cancels
	kept-until restored log time block documents`)

// Mend returns what a receipt may have been before mail quoted, encoded, padded or wrapped its lines; nothing if it
// shows no sign of that. Each result is only a guess until Verify accepts it.
func Mend(text []byte) (guesses [][]byte) {
	plain := text
	if bytes.Contains(plain, []byte("=E2=80=94")) { // the dash before a signature
		if decoded, err := io.ReadAll(quotedprintable.NewReader(bytes.NewReader(plain))); err == nil {
			plain = decoded
		}
	}
	if bytes.HasPrefix(plain, []byte(">")) {
		plain = quoteMarks.ReplaceAll(plain, nil)
	}
	lines := strings.Split(string(plain), "\n")
	width := 0
	for _, line := range lines {
		width = max(width, utf8.RuneCountInString(line))
	}
	for _, lostSpace := range []func(before, after string) bool{
		func(_, _ string) bool { return false }, // lines were cut at a column, or kept the space
		func(_, _ string) bool { return true },  // they were broken at spaces
		func(before, after string) bool { return !splitsLongWord(before, after, width) },
	} {
		guess := Tidy(unwrap(lines, lostSpace))
		known := slices.ContainsFunc(guesses, func(other []byte) bool { return bytes.Equal(other, guess) })
		if !known && !bytes.Equal(guess, text) {
			guesses = append(guesses, guess)
		}
	}
	return guesses
}

// splitsLongWord reports whether a break is within a word that fits on no line.
func splitsLongWord(before, after string, width int) bool {
	start := before[strings.LastIndex(before, " ")+1:]
	rest, _, _ := strings.Cut(after, " ")
	return utf8.RuneCountInString(before) == width && len(start)+len(rest) > width
}

// unwrap joins each line that continues another to it, and removes white space around lines.
func unwrap(lines []string, lostSpace func(before, after string) bool) []byte {
	var text []byte
	first := "" // line of the paragraph
	for i, line := range lines {
		trimmed := strings.TrimSpace(line)
		if first != "" && trimmed != "" && continues(first, trimmed) {
			if lostSpace(lines[i-1], line) {
				text = append(text, ' ')
			}
			text = append(text, line...)
			continue
		}
		text = append(bytes.TrimRight(text, " \t"), '\n')
		text = append(text, strings.TrimLeft(line, " \t")...)
		if first == "" || trimmed == "" {
			first = trimmed
		}
	}
	return text
}

// continues reports whether a line can't begin a line of the paragraph that begins with first.
func continues(first, line string) bool {
	key, _, _ := strings.Cut(line, " ")
	switch {
	case strings.HasPrefix(first, "— "):
		return key != "—"
	case first == pathHeader, !strings.Contains(first, " "): // proofs and checkpoints have short lines
		return false
	}
	return !slices.Contains(lineKeys, key)
}
