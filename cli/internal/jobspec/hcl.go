package jobspec

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/hashicorp/nomad/api"
)

// HCL prints a job as a job file. It follows the hcl tags of Nomad's types, and leaves out what isn't set.
// comments has remarks for attributes, by their names.
func HCL(job *api.Job, comments map[string]string) []byte {
	unnamed := *job
	unnamed.ID, unnamed.Name = nil, nil // the label says both
	b := &body{comments: comments, labels: " " + Quote(*job.ID)}
	b.addFields(reflect.ValueOf(unnamed))
	return hclwrite.Format([]byte(b.text("job")))
}

// body is the content of a block, in the order in which it is printed.
type body struct {
	comments   map[string]string
	labels     string
	attributes []string
	blocks     []string
	children   []string // groups and tasks
}

func (b *body) text(name string) string {
	parts := slices.Concat(b.blocks, b.children)
	if len(b.attributes) > 0 {
		parts = slices.Insert(parts, 0, strings.Join(b.attributes, ""))
	}
	return name + b.labels + " {\n" + strings.Join(parts, "\n") + "}\n"
}

func (b *body) addFields(v reflect.Value) {
	for i := range v.NumField() {
		name, kind, _ := strings.Cut(v.Type().Field(i).Tag.Get("hcl"), ",")
		field := v.Field(i)
		switch {
		case field.IsZero():
		case kind == "label":
			b.labels += " " + Quote(reflect.Indirect(field).String())
		case name == "" || name == "-":
		case name == "env":
			b.addEnv(field.Interface().(map[string]string))
		case kind == "block":
			b.addBlock(name, field)
		default:
			b.addAttribute(name, reflect.Indirect(field).Interface())
		}
	}
}

// addEnv prints an object rather than a block, because a variable's name needn't be an identifier.
func (b *body) addEnv(env map[string]string) {
	object := &body{}
	for _, name := range slices.Sorted(maps.Keys(env)) {
		object.addAttribute(Quote(name), env[name])
	}
	b.blocks = append(b.blocks, object.text("env ="))
}

// addBlock adds a struct or a map as a block, and a slice as one block for each element.
func (b *body) addBlock(name string, v reflect.Value) {
	inner := &body{comments: b.comments}
	v = reflect.Indirect(v)
	switch v.Kind() {
	case reflect.Slice:
		for i := range v.Len() {
			b.addBlock(name, v.Index(i))
		}
		return
	case reflect.Map:
		inner.addKeys(v)
	default:
		inner.addFields(v)
	}
	if name == "group" || name == "task" {
		b.children = append(b.children, inner.text(name))
	} else {
		b.blocks = append(b.blocks, inner.text(name))
	}
}

// leadingKeys are printed before a map's other keys, the last one first.
var leadingKeys = []string{"args", "command", "image", "target", "source", "type"}

func (b *body) addKeys(v reflect.Value) {
	values := block{}
	for key, value := range v.Seq2() {
		values[key.String()] = value.Interface()
	}
	keys := slices.Sorted(maps.Keys(values))
	slices.SortStableFunc(keys, func(x, y string) int { return slices.Index(leadingKeys, y) - slices.Index(leadingKeys, x) })
	for _, key := range keys {
		if nested, ok := values[key].([]block); ok {
			b.addBlock(key, reflect.ValueOf(nested))
		} else {
			b.addAttribute(key, values[key])
		}
	}
}

func (b *body) addAttribute(name string, value any) {
	line := name + " = " + expression(value)
	if name == "attribute" { // a reference such as ${attr.x}, which Nomad keeps for its scheduler
		line = fmt.Sprintf("%s = %q", name, value)
	}
	if comment := b.comments[name]; comment != "" {
		line += " # " + comment
	}
	b.attributes = append(b.attributes, line+"\n")
}

func expression(value any) string {
	switch v := value.(type) {
	case string:
		return Quote(v)
	case time.Duration:
		return Quote(ShortDuration(v))
	case []string:
		quoted := make([]string, len(v))
		for i, text := range v {
			quoted[i] = Quote(text)
		}
		return "[" + strings.Join(quoted, ", ") + "]"
	}
	return fmt.Sprint(value) // a number or a boolean
}

// ShortDuration writes "5m" instead of "5m0s".
func ShortDuration(d time.Duration) string {
	text := d.String()
	if strings.HasSuffix(text, "m0s") {
		return strings.TrimSuffix(text, "0s")
	}
	return text
}

// Quote writes an HCL string. HCL's own escape, "$${", is ambiguous after another "$", so a brace
// that would open a template is written as its code.
func Quote(text string) string {
	out, before := []byte{'"'}, rune(0)
	for _, r := range text {
		switch {
		case r == '"' || r == '\\':
			out = append(out, '\\', byte(r))
		case r < ' ' || r == '{' && (before == '$' || before == '%'):
			out = fmt.Appendf(out, `\u%04x`, r)
		default:
			out = append(out, string(r)...)
		}
		before = r
	}
	return string(out) + `"`
}
