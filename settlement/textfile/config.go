package textfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
)

// Limits on an HCL file. Its parser recurses once for each bracket, operator and template directive, and takes
// quadratic time in the length of a list and in the parts of a text.
const (
	nestingMax   = 100           // brackets within one another
	listMax      = 1000          // values of a list
	operatorsMax = 1000          // in one expression
	partsMax     = 20_000        // of one text: lines, interpolations, dollar and percent signs
	joinMax      = 5_000_000_000 // its parts times its bytes
	numberMax    = 100           // characters; an exponent has two digits at most
	loopsMax     = 3e7           // the bytes of an expression, times its values for each of its loops
	signsMax     = 3_000_000     // and half of the bytes that the file may have; each takes memory
	rereadMax    = 500_000_000   // bytes: the lexer reads to the file's end for each /* that has no */
)

// ReadConfig is Read for a file in HCL, or its JSON form, of at most bytesMax bytes. It refuses one that
// would exhaust the parser's stack, memory or time.
func ReadConfig(path string, bytesMax int64) ([]byte, error) {
	b, err := read(path, bytesMax)
	if err != nil {
		return nil, err
	}
	if err := checkText(path, b, bytesMax); err != nil {
		return nil, err
	}
	return b, nil
}

// CheckConfig is the check of ReadConfig, for a text that comes from no file. Its errors begin with name.
func CheckConfig(name string, text []byte, bytesMax int64) error {
	if int64(len(text)) > bytesMax {
		return fmt.Errorf("%s: has more than %d bytes", name, bytesMax)
	}
	return checkText(name, text, bytesMax)
}

func checkText(name string, b []byte, bytesMax int64) error {
	if most := min(bytesMax/2, signsMax); countSigns(b) > most {
		return fmt.Errorf("%s: has more than %d words and signs", name, most)
	}
	line, fault := checkConfig(b)
	if fault != nil {
		return fmt.Errorf("%s:%d: %w", name, line, fault)
	}
	return nil
}

func checkConfig(b []byte) (line int, _ error) {
	if trimmed := bytes.TrimSpace(b); bytes.HasPrefix(trimmed, []byte("{")) || bytes.HasPrefix(trimmed, []byte("[")) {
		return checkJSON(b)
	}
	return checkHCL(b, hclsyntax.LexConfig)
}

// checkJSON checks the nesting, and each text that Nomad would read as a template.
func checkJSON(b []byte) (line int, _ error) {
	d := json.NewDecoder(bytes.NewReader(b))
	d.UseNumber()
	var s scopes
	for {
		token, err := d.Token()
		if errors.Is(err, io.EOF) {
			return 0, nil
		}
		if err != nil {
			return locateSyntaxError(b, d.InputOffset(), err)
		}
		if err := s.takeJSON(token); err != nil {
			return lineAt(b, d.InputOffset()), err
		}
	}
}

// locateSyntaxError finds the faulty character. A decoder only knows where its last good token ended.
func locateSyntaxError(b []byte, lastToken int64, err error) (line int, _ error) {
	syntax, found := errors.AsType[*json.SyntaxError](json.Unmarshal(b, new(json.RawMessage)))
	if !found || syntax.Offset <= lastToken {
		return lineAt(b, lastToken), err
	}
	return lineAt(b, syntax.Offset-1), syntax
}

func lineAt(b []byte, offset int64) int { return 1 + bytes.Count(b[:offset], []byte("\n")) }

func checkHCL(b []byte, lex func([]byte, string, hcl.Pos) (hclsyntax.Tokens, hcl.Diagnostics)) (line int, _ error) {
	afterComments := b[max(0, bytes.LastIndex(b, []byte("*/"))):]
	if n := bytes.Count(afterComments, []byte("/*")); int64(n)*int64(len(afterComments)) > rereadMax {
		return 1, fmt.Errorf("has /* %d times without */", n)
	}
	tokens, _ := lex(b, "", hcl.InitialPos) // the parser reports these faults
	s := scopes{open: []scope{{block: true}}}
	for i := range tokens {
		if err := s.take(&tokens[i]); err != nil {
			return tokens[i].Range.Start.Line, err
		}
	}
	return 0, nil
}

// countSigns estimates a file's tokens without the memory that they take.
func countSigns(b []byte) (n int64) {
	var previous byte
	for _, c := range b {
		inWord := 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || !utf8.RuneStart(c) && previous >= utf8.RuneSelf
		if !inWord && (c != ' ' || previous != ' ') {
			n++
		}
		previous = c
	}
	return n
}

// scope is an open bracket or text, or the file itself.
type scope struct {
	closer    hclsyntax.TokenType
	block     bool // it holds attributes and blocks, not values
	inValue   bool // of a block: an attribute's value has begun
	values    int
	operators int // in its present value
	inner     int // the longest chain of operators in that value's closed brackets
	longest   int // chain of operators in its earlier values
	parts     int // of a text
}

// endValue begins the count of operators anew.
func (s *scope) endValue() {
	s.longest = max(s.longest, s.operators+s.inner)
	s.operators, s.inner = 0, 0
}

// scopes measures a file, token by token.
type scopes struct {
	open []scope
	attribute
}

// attribute measures the one that is being read.
type attribute struct {
	bytes, values, loops int
	computes             bool // it has arithmetic, which turns texts into numbers
	hugeText             bool
}

var hugeNumber = regexp.MustCompile(`^[-+]?[0-9.]+[eEpP][-+]?[0-9]{3,}$`)

var closers = map[hclsyntax.TokenType]hclsyntax.TokenType{
	hclsyntax.TokenOBrace: hclsyntax.TokenCBrace, hclsyntax.TokenOBrack: hclsyntax.TokenCBrack, hclsyntax.TokenOParen: hclsyntax.TokenCParen,
	hclsyntax.TokenOQuote: hclsyntax.TokenCQuote, hclsyntax.TokenOHeredoc: hclsyntax.TokenCHeredoc,
	hclsyntax.TokenTemplateInterp: hclsyntax.TokenTemplateSeqEnd, hclsyntax.TokenTemplateControl: hclsyntax.TokenTemplateSeqEnd,
}

func (s *scopes) take(t *hclsyntax.Token) error {
	top := &s.open[len(s.open)-1]
	s.bytes += len(t.Bytes)
	if closer, opens := closers[t.Type]; opens {
		return s.enter(t.Type, closer)
	}
	switch t.Type {
	case top.closer:
		top.endValue()
		s.open = s.open[:len(s.open)-1]
		outer := &s.open[len(s.open)-1]
		outer.inner = max(outer.inner, top.longest)
	case hclsyntax.TokenNewline, hclsyntax.TokenComment:
		if top.block && bytes.HasSuffix(t.Bytes, []byte("\n")) {
			*top = scope{closer: top.closer, block: true}
			s.attribute = attribute{}
		}
	case hclsyntax.TokenEqual:
		top.inValue = true
		top.endValue()
		s.values++
	case hclsyntax.TokenComma:
		top.values++
		top.endValue()
		s.values++
	case hclsyntax.TokenQuotedLit, hclsyntax.TokenStringLit:
		top.parts++
		s.hugeText = s.hugeText || hugeNumber.Match(t.Bytes)
	case hclsyntax.TokenPlus, hclsyntax.TokenMinus, hclsyntax.TokenStar, hclsyntax.TokenSlash, hclsyntax.TokenPercent:
		top.operators++
		s.computes = true
	case hclsyntax.TokenNumberLit:
		return checkNumber(string(t.Bytes))
	case hclsyntax.TokenIdent:
		if string(t.Bytes) == "for" && !top.block {
			s.loops++
		}
	case hclsyntax.TokenColon, hclsyntax.TokenEOF:
	default: // an operator, or a sign that the parser will refuse
		top.operators++
	}
	return s.check()
}

func (s *scopes) enter(opener, closer hclsyntax.TokenType) error {
	top := &s.open[len(s.open)-1]
	switch opener {
	case hclsyntax.TokenOBrack, hclsyntax.TokenTemplateControl: // as in a[0][0], or one %{if} in another
		top.operators++
	case hclsyntax.TokenTemplateInterp:
		top.parts++
		s.values++
	}
	s.open = append(s.open, scope{closer: closer, block: opener == hclsyntax.TokenOBrace && top.block && !top.inValue})
	return s.check()
}

func (s *scopes) check() error {
	brackets, operators := -1, 0
	for _, o := range s.open {
		operators += o.operators
		if o.closer != hclsyntax.TokenCQuote && o.closer != hclsyntax.TokenCHeredoc {
			brackets++
		}
	}
	work := float64(s.bytes)
	for range min(s.loops, 64) {
		work *= float64(s.values + 1)
	}
	top := &s.open[len(s.open)-1]
	switch {
	case brackets > nestingMax:
		return errNesting
	case top.values >= listMax:
		return errList
	case operators+top.inner > operatorsMax:
		return fmt.Errorf("has an expression with more than %d operators", operatorsMax)
	case top.parts > partsMax:
		return fmt.Errorf("has a text with more than %d lines, interpolations, $ and %% signs", partsMax)
	case int64(top.parts)*int64(s.bytes) > joinMax:
		return errors.New("has a text that is too long for its number of lines")
	case s.computes && s.hugeText:
		return fmt.Errorf("computes with a number of more than %d digits", numberMax)
	case work > loopsMax:
		return errors.New("has an expression whose loops would take too long")
	}
	return nil
}

var (
	errNesting = fmt.Errorf("has more than %d brackets within one another", nestingMax)
	errList    = fmt.Errorf("has a list of more than %d values", listMax)
)

func checkNumber(text string) error {
	_, exponent, _ := strings.Cut(strings.ToLower(text), "e")
	if len(text) > numberMax || len(strings.TrimLeft(exponent, "+-0")) > 2 {
		return fmt.Errorf("has a number of more than %d digits: %.20s", numberMax, text)
	}
	return nil
}

func (s *scopes) takeJSON(token json.Token) error {
	if token == json.Delim(']') || token == json.Delim('}') {
		s.open = s.open[:len(s.open)-1]
		return nil
	}
	if n := len(s.open); n > 0 && !s.open[n-1].block {
		s.open[n-1].values++
		if s.open[n-1].values > listMax {
			return errList
		}
	}
	switch token := token.(type) {
	case json.Delim:
		s.open = append(s.open, scope{block: token == '{'})
		if len(s.open) > nestingMax {
			return errNesting
		}
	case json.Number:
		return checkNumber(string(token))
	case string:
		_, err := checkHCL([]byte(token), hclsyntax.LexTemplate)
		return err
	}
	return nil
}
