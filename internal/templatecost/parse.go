// Package templatecost reads the templates of Nomad jobs without rendering them. It tells which functions a
// template calls, and estimates the memory and time that it would take a host's Nomad client.
package templatecost

import (
	"cmp"
	"errors"
	"strings"
	"text/template/parse"
)

// actionsMax bounds the templates that are parsed. The parser's stack grows with the nesting of actions.
const actionsMax = 1000

// ErrTooManyActions is returned for a template that is too long to be parsed safely. It may be valid.
var ErrTooManyActions = errors.New("the template has too many actions to be checked")

// Template is a parsed template.
type Template struct {
	trees map[string]*parse.Tree // by name; "" is the template itself
}

// Parse reads a template. Empty delimiters stand for {{ and }}.
func Parse(text, leftDelimiter, rightDelimiter string) (*Template, error) {
	if strings.Count(text, cmp.Or(leftDelimiter, "{{")) > actionsMax {
		return nil, ErrTooManyActions
	}
	root := parse.New("")
	root.Mode = parse.SkipFuncCheck
	t := &Template{trees: map[string]*parse.Tree{}}
	if _, err := root.Parse(text, leftDelimiter, rightDelimiter, t.trees); err != nil {
		return nil, err
	}
	return t, nil
}

// Functions returns the names of the functions anywhere in the template. A template can't call one by a computed name.
func (t *Template) Functions() map[string]bool {
	var pending []parse.Node
	for _, tree := range t.trees {
		pending = append(pending, tree.Root)
	}
	called := map[string]bool{}
	for len(pending) > 0 {
		node := pending[len(pending)-1]
		pending = append(pending[:len(pending)-1], children(node)...)
		if function, ok := node.(*parse.IdentifierNode); ok {
			called[function.Ident] = true
		}
	}
	return called
}

// ConstantLines returns the whole lines that are in the template's output whatever its data is.
func (t *Template) ConstantLines() (lines []string) {
	root := t.trees[""]
	if root == nil {
		return nil
	}
	for i, node := range root.Root.Nodes {
		text, isText := node.(*parse.TextNode)
		if !isText {
			continue
		}
		parts := strings.Split(string(text.Text), "\n")
		for j, part := range parts {
			begins := j > 0 || i == 0
			ends := j < len(parts)-1 || i == len(root.Root.Nodes)-1
			if begins && ends {
				lines = append(lines, part)
			}
		}
	}
	return lines
}

func children(node parse.Node) []parse.Node {
	switch node := node.(type) {
	case *parse.ListNode:
		if node == nil { // a branch without else
			return nil
		}
		return node.Nodes
	case *parse.ActionNode:
		return []parse.Node{node.Pipe}
	case *parse.TemplateNode:
		return []parse.Node{node.Pipe}
	case *parse.IfNode:
		return []parse.Node{node.Pipe, node.List, node.ElseList}
	case *parse.RangeNode:
		return []parse.Node{node.Pipe, node.List, node.ElseList}
	case *parse.WithNode:
		return []parse.Node{node.Pipe, node.List, node.ElseList}
	case *parse.ChainNode:
		return []parse.Node{node.Node}
	case *parse.CommandNode:
		return node.Args
	case *parse.PipeNode:
		if node == nil { // a template action without a pipeline
			return nil
		}
		var commands []parse.Node
		for _, command := range node.Cmds {
			commands = append(commands, command)
		}
		return commands
	}
	return nil
}
