package textfile

import (
	"bytes"
	"fmt"
)

// Limits on an HCL file. The decoder recurses once per level of nesting, and takes
// quadratic time in the length of a list.
const (
	nestingMax = 100  // brackets within one another
	listMax    = 1000 // values of a list
)

// ReadConfig is Read for an HCL file of at most bytesMax bytes. It also checks nestingMax and
// listMax.
func ReadConfig(path string, bytesMax int64) ([]byte, error) {
	b, err := read(path, bytesMax)
	if err != nil {
		return nil, err
	}
	if line, fault := checkNesting(b); fault != "" {
		return nil, fmt.Errorf("%s:%d: %s", path, line, fault)
	}
	return b, nil
}

// checkNesting returns the first line at which a file exceeds nestingMax or listMax, and a
// message; "" if there is none. It skips single-line strings and comments.
func checkNesting(b []byte) (line int, fault string) {
	var values []int // of each bracket that is open
	for text := range bytes.Lines(b) {
		line++
		quoted := false
		for i := 0; i < len(text); i++ {
			switch c := text[i]; {
			case c == '\\' && quoted:
				i++
			case c == '"':
				quoted = !quoted
			case quoted:
			case c == '#' || c == '/' && bytes.HasPrefix(text[i:], []byte("//")):
				i = len(text)
			case c == '[' || c == '{' || c == '(':
				if values = append(values, 1); len(values) > nestingMax {
					return line, fmt.Sprintf("has more than %d brackets within one another", nestingMax)
				}
			case len(values) == 0:
			case c == ']' || c == '}' || c == ')':
				values = values[:len(values)-1]
			case c == ',':
				if values[len(values)-1]++; values[len(values)-1] > listMax {
					return line, fmt.Sprintf("has a list of more than %d values", listMax)
				}
			}
		}
	}
	return 0, ""
}
