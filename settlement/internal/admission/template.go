package admission

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"text/template/parse"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/confinement"
)

// deniedFunctions are the template functions that would reach the supplier's own services and files, since the
// Nomad client renders templates as root on the host. Hosts deny the same functions: see package confinement.
var deniedFunctions = []struct {
	why   string
	names []string
}{
	{"needs Consul, which Joule doesn't have: use nomadVar or nomadService", []string{
		"caLeaf", "caRoots", "connect", "datacenters", "exportedServices", "importedServices", "key", "keyExists", "keyOrDefault",
		"ls", "node", "nodes", "partitions", "peerings", "safeLs", "safeTree", "service", "services", "tree"}},
	{"needs Vault, which Joule doesn't have: use nomadVar or `joule secret`", []string{"pkiCert", "secret", "secrets"}},
	{"would run on the host, outside your task: do this in the task", []string{
		"file", "plugin", "sockaddr", "spew_dump", "spew_printf", "sprig_getHostByName", "writeToFile"}},
	{"would read the host's environment: use env", []string{"sprig_env", "sprig_expandenv"}},
	{"can crash the host's Nomad client: use the template action", []string{"executeTemplate"}},
}

// actionsMax bounds the templates that are parsed here. The parser's stack grows with the nesting of actions.
const actionsMax = 1000

// isCheckable reports whether admission can tell which functions a template calls.
func isCheckable(t *api.Template) bool {
	left := cmp.Or(value(t.LeftDelim), "{{")
	return value(t.SourcePath) == "" && strings.Count(value(t.EmbeddedTmpl), left) <= actionsMax
}

func checkTemplate(t *api.Template) error {
	if t == nil {
		return refuse("template", "must not be null")
	}
	if !isCheckable(t) {
		return nil // see requireConfinedHosts
	}
	field := within("template", value(t.DestPath)) + "data"
	called, err := calledFunctions(t)
	if err != nil {
		return refuse(field, "%.200s", err)
	}
	for _, denied := range deniedFunctions {
		for _, name := range denied.names {
			if called[name] {
				return refuse(field, "the function %s %s", name, denied.why)
			}
		}
	}
	return nil
}

// calledFunctions returns the names of the functions anywhere in a template. A template can't call one by a computed name.
func calledFunctions(t *api.Template) (map[string]bool, error) {
	root := parse.New("")
	root.Mode = parse.SkipFuncCheck
	trees := map[string]*parse.Tree{}
	if _, err := root.Parse(value(t.EmbeddedTmpl), value(t.LeftDelim), value(t.RightDelim), trees); err != nil {
		return nil, err
	}
	var pending []parse.Node
	for tree := range maps.Values(trees) {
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
	return called, nil
}

func children(node parse.Node) []parse.Node {
	switch node := node.(type) {
	case *parse.ListNode:
		return value(node).Nodes // a branch without else has a nil list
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
		var commands []parse.Node
		for _, command := range value(node).Cmds { // a template action may have no pipeline
			commands = append(commands, command)
		}
		return commands
	}
	return nil
}

// requireConfinedHosts keeps a group whose templates can't be checked on hosts that deny the functions themselves.
func requireConfinedHosts(group *api.TaskGroup) {
	if needsConfinement(group) {
		require(group, confinement.Attribute)
	}
}

func needsConfinement(group *api.TaskGroup) bool {
	for _, task := range group.Tasks {
		if slices.ContainsFunc(task.Templates, func(t *api.Template) bool { return !isCheckable(t) }) {
			return true
		}
	}
	return false
}
