package templatecost

import (
	"math"
	"strconv"
	"text/template/parse"
)

// assumptions describe what a template finds only when it is rendered, such as variables and services.
type assumptions struct {
	size     float64 // of one lookup's result, in bytes
	items    float64 // in a list
	number   float64 // the magnitude of a computed number
	escaping float64 // the factor by which encoding enlarges a value
}

var leastData = assumptions{size: 1, items: 1, number: 1, escaping: 1}

// variableBytesMax is Nomad's limit for one variable.
const variableBytesMax = 64 << 10

const (
	// stepCost counts one step of rendering like so many bytes, so that one figure covers time too.
	stepCost = 16
	// An estimate that needs more visits of nodes, or more nested calls of templates, is infinite.
	visitsMax = 1_000_000
	depthMax  = 20
)

// Estimator sums the cost of templates. It follows both branches of every condition.
type Estimator struct {
	data   assumptions
	cost   float64
	visits int

	trees       map[string]*parse.Tree
	variables   map[string]value
	assignments int
	depth       int
}

// WithLeastData returns an estimator of what templates cost by their own text, whatever data they find.
func WithLeastData() *Estimator { return &Estimator{data: leastData} }

// WithMostData returns an estimator of what templates could cost with data that a customer has chosen to that end.
// environmentBytes bounds the task's environment.
func WithMostData(environmentBytes int) *Estimator {
	size := float64(max(variableBytesMax, environmentBytes))
	return &Estimator{data: assumptions{size: size, items: 1000, number: math.Inf(1), escaping: 4}}
}

// Cost returns the sum so far, as bytes that rendering would handle. It is +Inf if no bound is known.
func (e *Estimator) Cost() float64 {
	if math.IsNaN(e.cost) { // from arithmetic on infinite values
		return math.Inf(1)
	}
	return e.cost
}

// Add adds the cost of rendering a template once.
func (e *Estimator) Add(t *Template) {
	e.trees = t.trees
	e.invoke("", value{})
}

// invoke visits a named template, which has variables of its own.
func (e *Estimator) invoke(name string, dot value) {
	tree := e.trees[name]
	if tree == nil {
		return // rendering fails here
	}
	if e.depth == depthMax {
		e.cost = math.Inf(1)
		return
	}
	callers := e.variables
	e.variables = map[string]value{"$": dot}
	e.depth++
	e.visitList(tree.Root, dot)
	e.depth--
	e.variables = callers
}

// step counts one visit, and reports whether the estimate is worth going on with.
func (e *Estimator) step() bool {
	e.visits++
	e.cost += stepCost
	if e.visits > visitsMax {
		e.cost = math.Inf(1)
	}
	return !math.IsInf(e.Cost(), 1)
}

func (e *Estimator) visitList(list *parse.ListNode, dot value) {
	if list == nil {
		return
	}
	for _, node := range list.Nodes {
		if !e.step() {
			return
		}
		switch node := node.(type) {
		case *parse.TextNode:
			e.cost += float64(len(node.Text))
		case *parse.ActionNode:
			result := e.evaluatePipe(node.Pipe, dot)
			e.cost += result.size
		case *parse.TemplateNode:
			e.invoke(node.Name, e.evaluatePipe(node.Pipe, dot))
		case *parse.IfNode:
			e.evaluatePipe(node.Pipe, dot)
			e.visitList(node.List, dot)
			e.visitList(node.ElseList, dot)
		case *parse.WithNode:
			e.visitList(node.List, e.evaluatePipe(node.Pipe, dot))
			e.visitList(node.ElseList, dot)
		case *parse.RangeNode:
			e.visitRange(node, dot)
		}
	}
}

// visitRange visits a loop's body until a pass changes no variable. The remaining passes cost the same as that one.
func (e *Estimator) visitRange(node *parse.RangeNode, dot value) {
	list := e.evaluatePipe(node.Pipe, dot)
	element := e.partOf(list)
	if e.data == leastData {
		element.size /= max(list.items, 1)
	}
	for left := max(list.items, 1); left > 0; left-- {
		costBefore, assignmentsBefore := e.cost, e.assignments
		if !e.step() {
			return
		}
		for _, variable := range node.Pipe.Decl {
			e.variables[variable.Ident[0]] = element
		}
		e.visitList(node.List, element)
		if e.assignments == assignmentsBefore {
			e.cost = costBefore + (e.cost-costBefore)*left
			break
		}
	}
	e.visitList(node.ElseList, dot)
}

// partOf describes a field or an element of a value.
func (e *Estimator) partOf(whole value) value {
	part := value{size: whole.size, items: e.data.items, number: e.data.number}
	if e.data != leastData {
		part.items = max(part.items, whole.items)
	}
	return part
}

func (e *Estimator) evaluatePipe(pipe *parse.PipeNode, dot value) (result value) {
	if pipe == nil {
		return result
	}
	for i, command := range pipe.Cmds {
		var args []value
		for _, arg := range command.Args[1:] {
			args = append(args, e.evaluate(arg, nil, dot))
		}
		if i > 0 {
			args = append(args, result)
		}
		result = e.evaluate(command.Args[0], args, dot)
	}
	for _, variable := range pipe.Decl {
		e.setVariable(variable.Ident[0], result, pipe.IsAssign)
	}
	return result
}

// setVariable keeps the larger of a variable's values, since the branch that sets it may not be taken.
func (e *Estimator) setVariable(name string, v value, isAssignment bool) {
	if old, exists := e.variables[name]; exists && (isAssignment || e.data != leastData) {
		v = value{size: max(v.size, old.size), items: max(v.items, old.items), number: max(v.number, old.number)}
		if isAssignment && v != old {
			e.assignments++
		}
	}
	e.variables[name] = v
}

// evaluate estimates an operand. args are those of a function or method.
func (e *Estimator) evaluate(node parse.Node, args []value, dot value) value {
	if !e.step() {
		return value{}
	}
	switch node := node.(type) {
	case *parse.IdentifierNode:
		result := e.call(node.Ident, args)
		e.cost += result.size
		return result
	case *parse.PipeNode:
		return e.evaluatePipe(node, dot)
	case *parse.DotNode:
		return dot
	case *parse.FieldNode:
		return e.partOf(dot)
	case *parse.ChainNode:
		return e.partOf(e.evaluate(node.Node, nil, dot))
	case *parse.VariableNode:
		if len(node.Ident) > 1 {
			return e.partOf(e.variables[node.Ident[0]])
		}
		return e.variables[node.Ident[0]]
	case *parse.NumberNode:
		magnitude := math.Abs(node.Float64)
		return value{size: 1, items: magnitude, number: magnitude}
	case *parse.StringNode:
		e.visits += len(node.Text) / stepCost
		number, _ := strconv.ParseInt(node.Text, 10, 64) // loop takes a number as text too
		return value{size: float64(len(node.Text)), number: math.Abs(float64(number)), literal: node.Text}
	}
	return value{size: 1}
}
