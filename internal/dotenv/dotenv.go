// Package dotenv reads .env files. It expands no variables, since passwords contain dollar signs.
package dotenv

import (
	"fmt"
	"regexp"
	"strings"
)

var (
	assignment = regexp.MustCompile(`^(?:export[ \t]+)?([A-Za-z_][A-Za-z0-9_]*)[ \t]*(?:=|:[ \t])`)
	comment    = regexp.MustCompile(`[ \t]#.*`)
	quoted     = regexp.MustCompile("(?s)^(?:\"((?:[^\"\\\\]|\\\\.)*)\"|'([^']*)'|`([^`]*)`)[ \t]*(?:#[^\n]*)?(?:\n|$)")
	escapes    = strings.NewReplacer(`\n`, "\n", `\r`, "\r", `\t`, "\t", `\"`, `"`, `\\`, `\`, `\$`, `$`)
)

// Parse reads text with LF line endings. A later value replaces an earlier one. Errors show no value.
func Parse(text string) (map[string]string, error) {
	values := map[string]string{}
	for rest := text; ; {
		rest = strings.TrimLeft(rest, " \t\n")
		line, after, _ := strings.Cut(rest, "\n")
		if rest == "" {
			return values, nil
		}
		if line[0] == '#' {
			rest = after
			continue
		}
		fault := func(why string) error {
			return fmt.Errorf("line %d: %s", 1+strings.Count(text[:len(text)-len(rest)], "\n"), why)
		}
		start := assignment.FindStringSubmatch(line)
		if start == nil {
			return nil, fault("must be NAME=VALUE, with a name of letters, digits and _")
		}
		name, value := start[1], strings.TrimLeft(rest[len(start[0]):], " \t")
		if value == "" || !strings.ContainsRune("\"'`", rune(value[0])) {
			values[name] = strings.Trim(comment.ReplaceAllString(line[len(start[0]):], ""), " \t")
			rest = after
			continue
		}
		match := quoted.FindStringSubmatch(value)
		if match == nil {
			return nil, fault("the value of " + name + " must end with its closing quote")
		}
		values[name] = escapes.Replace(match[1]) + match[2] + match[3]
		rest = value[len(match[0]):]
	}
}
