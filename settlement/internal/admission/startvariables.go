package admission

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/nomad/api"
)

// The host's Nomad client evaluates each text of a config as an HCL template. HCL's parser has no limit on its depth or time,
// so admission gives it only single short sequences, and only so many of a job. Others pass.
const (
	sequenceBytesMax = 256
	sequencesMax     = 10_000
)

var (
	// sequenceStart matches an escape, or the start of an interpolation or a directive.
	sequenceStart = regexp.MustCompile(`\$\$\{|%%\{|[$%]\{`)
	// plainSequence matches one as a shell reads it, to which # and // begin no comment.
	plainSequence = regexp.MustCompile(`^[$%]\{[^{}"\n]{0,200}(\}|$)`)

	directive = regexp.MustCompile(`^%\{~?\s*(if|else|endif|for|endfor)\b`)
	lazy      = regexp.MustCompile(`\?|\bfor\b`) // HCL may skip a part of such an expression
)

// checkVariables refuses a text that the Nomad client can't evaluate, such as one that is meant for a shell or for curl.
func (at *site) checkVariables(text string) error {
	afterDirective := false // it may define a variable, or skip one
	for ; *at.sequences < sequencesMax; *at.sequences++ {
		start := sequenceStart.FindStringIndex(text)
		if start == nil {
			return nil
		}
		text = text[start[0]:]
		found := firstSequence(text)
		switch {
		case found == "":
			return nil
		case directive.MatchString(found):
			afterDirective = true
		default:
			if remedy := at.remedyFor(found, afterDirective || lazy.MatchString(found)); remedy != "" {
				return fmt.Errorf("the Nomad client would fail to evaluate %q: %s", cmp.Or(plainSequence.FindString(found), found), remedy)
			}
		}
		text = text[len(found):]
	}
	return nil
}

// firstSequence returns the escape, interpolation or directive with which a text begins, or "" if its end is too far away.
func firstSequence(text string) string {
	if text[1] != '{' {
		return text[:len("$${")]
	}
	tokens, _ := hclsyntax.LexTemplate([]byte(text[:min(len(text), sequenceBytesMax)]), "", hcl.InitialPos) // the parser reports these faults
	depth := 0
	for _, token := range tokens {
		switch token.Type {
		case hclsyntax.TokenTemplateInterp, hclsyntax.TokenTemplateControl:
			depth++
		case hclsyntax.TokenTemplateSeqEnd:
			depth--
		}
		if depth == 0 {
			return text[:token.Range.End.Byte]
		}
	}
	return plainSequence.FindString(text)
}

// remedyFor returns what to write instead of a sequence, or "" if the client may be able to evaluate it.
func (at *site) remedyFor(sequence string, anyVariable bool) string {
	expression, faults := hclsyntax.ParseTemplate([]byte(sequence), "", hcl.InitialPos)
	if faults.HasErrors() {
		return "put text that is meant for a shell or for curl into the task's env or a template"
	}
	for _, variable := range expression.Variables() {
		name := variable.RootName()
		switch {
		case anyVariable, at.declares(name), at.declares(anyName):
		case strings.HasPrefix(name, "NOMAD_META_joule_"): // the servers add some
		case strings.HasPrefix(name, "NOMAD_META_"):
			return "declare the key in a meta block or in the job's meta_optional, and write _ for each - in the variable's name"
		case portVariable.MatchString(name) && cleanedName.MatchString(name):
			return "name a port of the group's network block, with _ for each - in its label"
		case portVariable.MatchString(name):
			return "name a port of the group's network block, with its label unchanged"
		case strings.HasPrefix(name, "NOMAD_"), slices.Contains([]string{"attr", "env", "meta", "node"}, name):
		case len(value(at.task.Resources).Devices) == 0: // a device plugin sets variables too
			return fmt.Sprintf("set the variable in the task's env, or write $%s for a shell", name)
		}
	}
	return ""
}

func (at *site) declares(name string) bool {
	return slices.ContainsFunc(at.variables, func(v variables) bool { return v[name] })
}

// variables are the names that a job, a group or a task adds to a task's environment, up to their first dot.
type variables map[string]bool

// anyName is among the variables if the job doesn't show their names.
const anyName = "*"

var (
	portVariable = regexp.MustCompile(`^NOMAD_(HOST_|ALLOC_)?(ADDR|IP|PORT)_`)
	// In the names with these prefixes, Nomad replaces other bytes than those of a shell's names.
	cleanedName = regexp.MustCompile(`^NOMAD_(ADDR|IP|PORT|HOST_PORT|META)_`)
)

func (v variables) add(name string) {
	b := []byte(name)
	if cleanedName.Match(b) {
		for i, c := range b {
			if c != '.' && (c < '0' || c > '9') && (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') {
				b[i] = '_'
			}
		}
	}
	root, _, _ := strings.Cut(string(b), ".")
	v[root] = true
}

func (v variables) addMeta(keys []string) {
	for _, key := range keys {
		v.add("NOMAD_META_" + key)
		v.add("NOMAD_META_" + strings.ToUpper(key))
		if strings.Contains(key, "${") {
			v[anyName] = true
		}
	}
}

func (v variables) addPorts(prefix string, networks []*api.NetworkResource) {
	for _, label := range portLabels(networks) {
		for _, kind := range []string{"ADDR", "IP", "PORT", "HOST_ADDR", "HOST_IP", "HOST_PORT", "ALLOC_ADDR", "ALLOC_IP", "ALLOC_PORT"} {
			v.add("NOMAD_" + kind + "_" + prefix + label)
		}
	}
}

// variablesOf returns the variables of a block of a job, as package taskenv of Nomad's client makes them.
func variablesOf(block any) variables {
	v := variables{}
	switch block := block.(type) {
	case *api.Job:
		parameters := value(block.ParameterizedJob)
		v.addMeta(slices.Concat(slices.Collect(maps.Keys(block.Meta)), parameters.MetaRequired, parameters.MetaOptional))
	case *api.TaskGroup:
		v.addMeta(slices.Collect(maps.Keys(block.Meta)))
		v.addPorts("", block.Networks)
		for _, task := range block.Tasks {
			v.addPorts(task.Name+"_", value(task.Resources).Networks)
		}
	case *api.Task:
		v.addMeta(slices.Collect(maps.Keys(block.Meta)))
		v.addPorts("", value(block.Resources).Networks)
		for name := range block.Env {
			v.add(name)
		}
		if slices.ContainsFunc(block.Templates, func(t *api.Template) bool { return value(t.Envvars) }) {
			v[anyName] = true
		}
	}
	return v
}
