package templatecost

import (
	"math"
	"regexp"
	"strconv"
	"strings"
)

// growth says how a function's result depends on its arguments.
type growth int

const (
	linear      growth = iota // a few times the size of its arguments
	joining                   // no more than its arguments together
	small                     // a truth value or a hash
	numeric                   // a number, which a loop could count to
	lookup                    // data from outside the template
	counted                   // its arguments, as many times as a number among them says
	multiplying               // one argument, as many times as another has bytes or elements
	formatting                // like printf
	opaque                    // it keeps state, or can take long
)

// growths has every function of Go's templates and of consul-template 0.31 to 0.41 that stays off the host.
// Of sprig's functions it has those that aren't linear.
var growths = byName(map[growth]string{
	joining: `and or index slice print println trim trimPrefix trimSpace trimSuffix`,
	linear: `html js urlquery base64Decode base64Encode base64URLDecode base64URLEncode
		byKey byMeta byPort byTag explode explodeMap parseJSON split splitToMap timestamp toJSON toJSONPretty toLower toTOML toTitle
		toUnescapedJSON toUnescapedJSONPretty toUpper toYAML spew_sdump`,
	small: `eq ne lt le gt ge not contains containsAll containsAny containsNone containsNotAll in parseBool regexMatch
		hmacSHA256Hex md5sum sha256Hex nomadVarExists`,
	numeric: `len add subtract multiply divide modulo minimum maximum parseFloat parseInt parseUint sprig_add sprig_add1 sprig_atoi
		sprig_biggest sprig_div sprig_int sprig_int64 sprig_max sprig_min sprig_mod sprig_mul sprig_randInt sprig_sub sprig_toDecimal`,
	lookup: `env envOrDefault mustEnv nomadService nomadServices nomadVar nomadVarList nomadVarListSafe`,
	counted: `indent loop sprig_indent sprig_nindent sprig_randAlpha sprig_randAlphaNum sprig_randAscii sprig_randBytes
		sprig_randNumeric sprig_repeat sprig_seq sprig_until sprig_untilStep`,
	multiplying: `join regexReplaceAll replaceAll sprig_join sprig_mustRegexReplaceAll sprig_mustRegexReplaceAllLiteral
		sprig_regexReplaceAll sprig_regexReplaceAllLiteral sprig_replace sprig_wrapWith`,
	formatting: `printf spew_sprintf`,
	opaque: `call scratch mergeMap mergeMapWithOverride parseYAML sprig_bcrypt sprig_derivePassword sprig_genCA sprig_genPrivateKey
		sprig_genSelfSignedCert sprig_genSignedCert sprig_htpasswd sprig_merge sprig_mergeOverwrite sprig_mustMerge
		sprig_mustMergeOverwrite sprig_now sprig_semver sprig_set sprig_toDate sprig_mustToDate`,
})

func byName(groups map[growth]string) map[string]growth {
	all := map[string]growth{}
	for kind, names := range groups {
		for name := range strings.FieldsSeq(names) {
			all[name] = kind
		}
	}
	return all
}

// IsKnown reports whether a function is listed here, or is sprig's. A later Nomad may have others, which could do anything.
func IsKnown(function string) bool {
	_, listed := growths[function]
	return listed || strings.HasPrefix(function, "sprig_")
}

// value describes what an expression could yield.
type value struct {
	size    float64 // in bytes
	items   float64 // how often a range over it would repeat
	number  float64 // its magnitude as a number
	literal string  // its text, if it is a string in the template
}

// smallSize is the size of a number or a hash.
const smallSize = 64

// call estimates the result of a function.
func (e *Estimator) call(function string, args []value) value {
	var sum, largest, secondLargest, items float64
	for _, arg := range args {
		sum += arg.size
		secondLargest = max(secondLargest, min(largest, arg.size))
		largest = max(largest, arg.size)
		items = max(items, arg.items)
	}
	result := value{size: sum, items: max(items, e.data.items), number: e.data.number}
	switch growths[function] {
	case linear:
		result.size = sum * e.data.escaping
	case joining:
		result.size = sum
	case small:
		result.size = smallSize
	case numeric:
		result.size, result.items = smallSize, e.data.number
	case lookup:
		result.size += e.data.size
	case counted:
		result.items = e.count(function, args)
		if function != "loop" { // it yields one number at a time
			result.size = sum * result.items
		}
	case multiplying:
		result.size = max(sum, largest*min(secondLargest, e.data.number))
	case formatting:
		result.size = e.formattedSize(args, sum)
	case opaque:
		result.size, result.items = max(sum, e.data.number), e.data.number
	}
	return result
}

// count returns how many times a counted function repeats.
func (e *Estimator) count(function string, args []value) float64 {
	isSequence := function == "loop" || function == "sprig_seq" || function == "sprig_untilStep"
	if !isSequence {
		args = args[:min(len(args), 1)] // the other arguments are text
	}
	lowest, highest := math.Inf(1), 1.0
	for _, arg := range args {
		lowest = min(lowest, arg.number)
		highest = max(highest, arg.number)
	}
	if len(args) > 1 && e.data == leastData { // such as the ports from 8000 to 8010
		return max(highest-lowest, 1)
	}
	return highest
}

// verb matches the start of a printf verb, and captures its width or precision.
var verb = regexp.MustCompile(`%[-+# 0.]*([0-9]*)`)

// formattedSize estimates the result of printf.
func (e *Estimator) formattedSize(args []value, sum float64) float64 {
	var format string
	if len(args) > 0 {
		format = args[0].literal
	}
	e.visits += len(format) // reading it takes time here too
	if format == "" || e.visits > visitsMax || strings.ContainsAny(format, "*[") {
		return max(sum, e.data.number) // it could have any width, and repeat its arguments
	}
	size := sum * e.data.escaping
	for _, match := range verb.FindAllStringSubmatch(format, -1) {
		width, _ := strconv.ParseFloat(match[1], 64) // no width counts as 0
		size += width
	}
	return size
}
