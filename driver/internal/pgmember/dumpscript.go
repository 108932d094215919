package pgmember

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
)

var errCutOff = errors.New("the dump is cut off before its end")

// The beginnings of statements that are treated differently. pg_dump writes each on a line of its own.
var (
	// Owners and privileges name roles of the dump's server. The import has its own transaction. END stays,
	// since it also ends a function's body.
	omitted = regexp.MustCompile(`(?i)^((ALTER .* OWNER TO|GRANT|REVOKE|ALTER DEFAULT PRIVILEGES|SET SESSION AUTHORIZATION|` +
		`SET transaction_timeout|DROP SCHEMA( IF EXISTS)? "?public"?|CREATE SCHEMA "?public"?)( [^;]*)?|START TRANSACTION|(BEGIN|COMMIT)( WORK| TRANSACTION)?);( *--.*)?$`)
	// These objects must belong to a superuser, and COPY also fills extensions' tables.
	privileged = regexp.MustCompile(`(?i)^((CREATE|DROP|COMMENT ON) (EXTENSION|EVENT TRIGGER|FOREIGN DATA WRAPPER|SUBSCRIPTION|` +
		`PUBLICATION .* FOR ALL TABLES)|COPY)\b`)
	copyFromStdin = regexp.MustCompile(`(?i)^COPY .* FROM stdin\b.*;$`)
	otherDatabase = regexp.MustCompile(`(?i)^(\\c(onnect)?|(CREATE|DROP) DATABASE|-- PostgreSQL database cluster dump)\b`)
)

// The comments around the output of pg_dump.
const (
	dumpHeader = "-- PostgreSQL database dump"
	dumpFooter = "-- PostgreSQL database dump complete"
)

// A dump may have objects that only a superuser can create. The role app is one within the import's transaction, which
// no other session sees.
const (
	beginImportSQL = "begin; alter role app superuser; "
	endImportSQL   = "reset role; " + dropPlatformTriggersSQL + "alter role app nosuperuser; commit; "
)

// rewriteDump copies an SQL script so that it begins a transaction, and creates its objects for the role app. Every
// line keeps its number.
func rewriteDump(script io.Writer, dump io.Reader) error {
	if _, err := io.WriteString(script, beginImportSQL); err != nil {
		return err
	}
	var r dumpRewriter
	lines := bufio.NewReaderSize(dump, 64<<10)
	for number := 1; ; number++ {
		line, readErr := lines.ReadString('\n')
		if readErr != nil && !errors.Is(readErr, io.EOF) {
			return fmt.Errorf("%w: %w", errCutOff, readErr)
		}
		line, err := r.rewrite(line)
		if err != nil {
			return fmt.Errorf("line %d: %w", number, err)
		}
		if _, err := io.WriteString(script, line); err != nil {
			return err
		}
		if readErr != nil {
			return r.checkEnd()
		}
	}
}

// dumpRewriter follows an SQL script far enough to know where its statements begin.
type dumpRewriter struct {
	closer      string // what ends the open string, name or comment; "": none is open
	escapes     bool   // a backslash in that string escapes the next character
	inStatement bool
	inRows      bool // of COPY
	inDump      bool // between dumpHeader and dumpFooter
	role        string
	heldCopy    string // a COPY that is left out unless it has rows
}

func (r *dumpRewriter) rewrite(line string) (string, error) {
	if r.inRows {
		r.inRows = strings.TrimRight(line, "\r\n") != `\.`
		held := r.heldCopy
		r.heldCopy = ""
		if held != "" && !r.inRows {
			return "\n\n", nil
		}
		return held + line, nil
	}
	if r.closer != "" || r.inStatement {
		r.scan(line)
		return line, nil
	}

	text := strings.TrimSpace(line)
	switch {
	case text == dumpHeader, text == dumpFooter:
		r.inDump = text == dumpHeader
		return line, nil
	case otherDatabase.MatchString(text):
		return "", fmt.Errorf("%.40q: the dump must be of one database, from pg_dump without --create", text)
	case text == "", strings.HasPrefix(text, "--"), strings.HasPrefix(text, `\`):
		return line, nil
	case omitted.MatchString(text):
		return "\n", nil
	}
	r.scan(line)
	r.inRows = copyFromStdin.MatchString(text)
	if r.inRows && platformRows.MatchString(text) {
		r.heldCopy = line
		return "", nil
	}
	line = adapt(line)
	role := "app"
	if privileged.MatchString(text) {
		role = "postgres"
	}
	if role == r.role {
		return line, nil
	}
	r.role = role
	return "set role " + role + "; " + line, nil
}

var dollarQuote = regexp.MustCompile(`^\$([A-Za-z_\x80-\x{10FFFF}][\w\x80-\x{10FFFF}]*)?\$`)

// scan follows the quotes, comments and semicolons of a line.
func (r *dumpRewriter) scan(line string) {
	for i := 0; i < len(line); {
		rest := line[i:]
		step := 1
		switch {
		case r.closer != "" && r.escapes && rest[0] == '\\':
			step = 2
		case r.closer == "'" && strings.HasPrefix(rest, "''"):
			step = 2
		case r.closer != "" && strings.HasPrefix(rest, r.closer):
			step = len(r.closer)
			r.closer = ""
		case r.closer != "", rest[0] <= ' ':
		case strings.HasPrefix(rest, "--"):
			return
		case strings.HasPrefix(rest, "/*"):
			r.closer, r.escapes = "*/", false
			step = 2
		default:
			r.open(line[:i], rest)
			step = max(len(r.closer), 1)
		}
		i += step
	}
}

// open takes the next character outside quotes and comments, which may open a quote.
func (r *dumpRewriter) open(before, rest string) {
	r.inStatement = rest[0] != ';'
	r.escapes = false
	switch rest[0] {
	case '"':
		r.closer = `"`
	case '\'':
		r.closer = "'"
		r.escapes = (strings.HasSuffix(before, "E") || strings.HasSuffix(before, "e")) && !endsInName(before[:len(before)-1])
	case '$':
		if !endsInName(before) {
			r.closer = dollarQuote.FindString(rest)
		}
	}
}

func endsInName(text string) bool {
	if text == "" {
		return false
	}
	last := text[len(text)-1]
	return last == '_' || last == '$' || last >= 0x80 || '0' <= last && last <= '9' || 'a' <= last|0x20 && last|0x20 <= 'z'
}

func (r *dumpRewriter) checkEnd() error {
	switch {
	case r.inRows, r.inDump, r.closer != "":
		return errCutOff
	case r.role == "":
		return errors.New("the dump has no statement")
	}
	return nil
}
