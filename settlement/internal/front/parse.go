package front

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/nomad/api"

	"regexp"

	"github.com/zclconf/go-cty/cty"

	"github.com/joulecloud/joule/settlement/textfile"
)

// expandedMax bounds the bytes that a job file may evaluate to.
const expandedMax = 16 << 20

// parse lets Nomad evaluate a job file for `joule deploy` and `joule estimate`. HCL is a programming language, in
// which a few lines can fill Nomad's memory, so only files whose result has a known bound pass. The nomad CLI
// evaluates files itself, and isn't limited by this.
func parse(r *request) error {
	var req api.JobsParseRequest
	if err := r.decode(&req); err != nil {
		return err
	}
	if err := checkJobFile(req.JobHCL, req.Variables); err != nil {
		return refuse(http.StatusBadRequest, "%v", err)
	}
	r.parsing.Lock()
	r.afterwards = r.parsing.Unlock
	return r.encode(api.JobsParseRequest{JobHCL: req.JobHCL, Variables: req.Variables, Canonicalize: req.Canonicalize})
}

func checkJobFile(job, variables string) error {
	values, err := parseHCL("variables", variables)
	if err != nil {
		return err
	}
	file, err := parseHCL("job file", job)
	if err != nil {
		return err
	}
	s := &sizer{locals: map[string]hclsyntax.Expression{}, sizes: map[string]int{}}
	for name, value := range values.Attributes {
		s.sizes["var."+name] = s.expression(value.Expr, 0)
		s.checkValue(value)
	}
	for _, block := range file.Blocks {
		s.declare(block)
	}
	if s.body(file, 0) >= expandedMax && s.err == nil {
		return fmt.Errorf("job file: would expand to more than %d MiB", expandedMax>>20)
	}
	return s.err
}

func parseHCL(name, text string) (*hclsyntax.Body, error) {
	if err := textfile.CheckConfig(name, []byte(text), textfile.ConfigMax); err != nil {
		return nil, err
	}
	file, diagnostics := hclsyntax.ParseConfig([]byte(text), name, hcl.InitialPos)
	if diagnostics.HasErrors() {
		return nil, diagnostics
	}
	return file.Body.(*hclsyntax.Body), nil
}

// plainFunctions return no more than a few times their arguments, however deeply they are nested.
var plainFunctions = []string{"chomp", "coalesce", "compact", "concat", "contains", "element", "keys", "length", "list", "lookup",
	"lower", "map", "merge", "set", "substr", "trim", "trimprefix", "trimspace", "trimsuffix", "upper", "values"}

// sizer finds an upper bound of what a job file evaluates to, in bytes. Sizes stop growing at expandedMax.
type sizer struct {
	locals map[string]hclsyntax.Expression // those whose size isn't known yet
	sizes  map[string]int                  // of "var.NAME" and "local.NAME"
	total  int                             // of all variables
	depth  int                             // of the locals that are being sized
	err    error                           // the first construct without a bound
}

func (s *sizer) declare(block *hclsyntax.Block) {
	switch {
	case block.Type == "locals":
		for name, attribute := range block.Body.Attributes {
			if s.locals["local."+name] != nil {
				s.refuse(attribute, "a second local of one name")
			}
			s.locals["local."+name] = attribute.Expr
		}
	case block.Type == "variable" && len(block.Labels) == 1:
		s.addVariable(block.Labels[0], s.body(block.Body, 0))
		if value := block.Body.Attributes["default"]; value != nil {
			s.checkValue(value)
		}
	case block.Type == "variables":
		for name, attribute := range block.Body.Attributes {
			s.addVariable(name, s.expression(attribute.Expr, 0))
		}
	}
}

// hugeNumber matches a text that HCL would convert to a number with a thousand digits or more.
var hugeNumber = regexp.MustCompile(`^[+-]?[\d.]+[eEpP][+-]?\d{4,}$`)

// checkValue refuses a variable's value that the variable's type could turn into such a number. The value must
// have been sized.
func (s *sizer) checkValue(value *hclsyntax.Attribute) {
	if s.err != nil {
		return
	}
	evaluated, diagnostics := value.Expr.Value(nil)
	if diagnostics.HasErrors() {
		s.refuse(value, "a variable's value that isn't a constant")
		return
	}
	_ = cty.Walk(evaluated, func(_ cty.Path, v cty.Value) (bool, error) {
		if v.Type() == cty.String && v.IsKnown() && !v.IsNull() && hugeNumber.MatchString(v.AsString()) {
			s.refuse(value, "a number with such an exponent")
		}
		return true, nil
	})
}

func (s *sizer) addVariable(name string, size int) {
	s.sizes["var."+name] = min(s.sizes["var."+name]+size, expandedMax)
	s.total = min(s.total+s.sizes["var."+name], expandedMax)
}

// body returns the size of a block's content. item is the size of an iterator's value, in a dynamic block.
func (s *sizer) body(body *hclsyntax.Body, item int) int {
	size := 1
	for name, attribute := range body.Attributes {
		size = min(size+len(name)+s.expression(attribute.Expr, item), expandedMax)
	}
	for _, block := range body.Blocks {
		const blockBytes = 1024 // Nomad makes a struct of each
		if block.Type != "dynamic" {
			size = min(size+blockBytes+s.body(block.Body, item), expandedMax)
			continue
		}
		var list *hclsyntax.TupleConsExpr
		if forEach := block.Body.Attributes["for_each"]; forEach != nil {
			list, _ = forEach.Expr.(*hclsyntax.TupleConsExpr)
		}
		if list == nil {
			s.refuse(block, "a dynamic block whose for_each isn't a list in brackets")
			continue
		}
		each := blockBytes + s.body(block.Body, max(item, s.expression(list, item)))
		size = min(size+len(list.Exprs)*each, expandedMax)
	}
	return size
}

func (s *sizer) expression(e hclsyntax.Expression, item int) int {
	size := e.Range().End.Byte - e.Range().Start.Byte
	_ = hclsyntax.VisitAll(e, func(node hclsyntax.Node) hcl.Diagnostics {
		switch node := node.(type) {
		case *hclsyntax.ForExpr:
			s.refuse(node, "a for expression")
		case *hclsyntax.SplatExpr:
			s.refuse(node, "a splat expression")
		case *hclsyntax.FunctionCallExpr:
			if !slices.Contains(plainFunctions, node.Name) {
				s.refuse(node, "the function "+node.Name)
			}
		case *hclsyntax.BinaryOpExpr:
			if node.Op.Type == cty.Number { // a short text such as "1e600000000" is a number of any length
				s.refuse(node, "arithmetic")
			}
		case *hclsyntax.UnaryOpExpr:
			if _, literal := node.Val.(*hclsyntax.LiteralValueExpr); node.Op.Type == cty.Number && !literal {
				s.refuse(node, "arithmetic")
			}
		case *hclsyntax.IndexExpr:
			s.refuse(node, "a computed index")
		case *hclsyntax.ScopeTraversalExpr:
			size = min(size+s.reference(node, item), expandedMax)
			s.checkSteps(node, node.Traversal)
		case *hclsyntax.RelativeTraversalExpr:
			s.checkSteps(node, node.Traversal)
		}
		return nil
	})
	return size
}

func (s *sizer) checkSteps(node hclsyntax.Node, steps hcl.Traversal) {
	for _, step := range steps {
		if index, ok := step.(hcl.TraverseIndex); ok && index.Key.Type() == cty.String && hugeNumber.MatchString(index.Key.AsString()) {
			s.refuse(node, "a number with such an exponent")
		}
	}
}

// reference returns the size of what a name stands for.
func (s *sizer) reference(e *hclsyntax.ScopeTraversalExpr, item int) int {
	root := e.Traversal.RootName()
	if root != "var" && root != "local" {
		return item
	}
	var attribute hcl.TraverseAttr
	if len(e.Traversal) > 1 {
		attribute, _ = e.Traversal[1].(hcl.TraverseAttr)
	}
	name := root + "." + attribute.Name
	switch {
	case attribute.Name == "" && root == "var":
		return max(item, s.total)
	case attribute.Name == "":
		s.refuse(e, "local without a name after a dot")
	case s.locals[name] != nil:
		value := s.locals[name]
		delete(s.locals, name) // a local that refers to itself is Nomad's to refuse
		s.depth++
		if s.depth > localsDepthMax {
			s.refuse(e, "such a long chain of locals")
		} else {
			s.sizes[name] = s.expression(value, 0)
		}
		s.depth--
	}
	return max(item, s.sizes[name]) // an iterator may be named var or local
}

const localsDepthMax = 100

func (s *sizer) refuse(node hclsyntax.Node, what string) {
	if s.err == nil {
		at := node.Range()
		s.err = fmt.Errorf("%s:%d: Joule's servers don't evaluate %s: write its value out, or submit the file with `nomad job run`", at.Filename, at.Start.Line, what)
	}
}
