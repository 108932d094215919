package taskconfig

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/go-msgpack/v2/codec"
)

// A Value is a text in a config that has a variable or a directive, which the host's Nomad client evaluates.
type Value struct {
	Path string // such as "mount.target"
	Text string
}

// Decode reads a config, as JSON decodes it, in the way that a host's Nomad client and driver will. It also returns the values
// that only a host can fill in. The Config has valid stand-ins for them, so that Resolve judges the rest.
func Decode(config map[string]any) (*Config, []Value, error) {
	var d decoder
	keys, err := d.block("", config, Key{Block, Schema})
	if err != nil {
		return nil, nil, err
	}
	var c Config
	var handle codec.MsgpackHandle
	handle.RawToString = true
	handle.MapType = reflect.TypeFor[map[string]any]()
	for _, name := range slices.Sorted(maps.Keys(keys)) { // one by one, since the codec's errors name no key
		var b []byte
		err := codec.NewEncoderBytes(&b, &handle).Encode(map[string]any{name: keys[name]})
		if err == nil {
			err = codec.NewDecoderBytes(b, &handle).Decode(&c)
		}
		if err != nil {
			return nil, nil, fmt.Errorf("%s: has a number that isn't whole, or is out of range: %w", name, err)
		}
	}
	if c.Image == "" && c.Command == "" {
		return nil, nil, errors.New("image: is missing: name the task's image")
	}
	return &c, d.open, nil
}

// standIns replace the values with variables that can't be left out, by path. "*" is any key of a map.
// The image's files lie outside local/, where admission can't rule them out.
var standIns = map[string]any{
	"image": "oci:image", "load": "../image", "command": "command", "work_dir": "/", "auth.username": "name", "auth.password": "password",
	"volumes": "source:/target", "tmpfs": "/target", "mount.target": "/target", "mounts.target": "/target", "ulimit.*": "1",
	"pool.active": 1, "service.port": 1, "pool.ready_http": "http://localhost", "pool.ready_file": "/ready", "pool.ready_log": "ready",
}

// taskDirs fills in the variables that are the same on every host.
var taskDirs = strings.NewReplacer("${NOMAD_TASK_DIR}", "/local", "${NOMAD_ALLOC_DIR}", "/alloc", "${NOMAD_SECRETS_DIR}", "/secrets")

func isOpen(value any) bool {
	text, _ := value.(string)
	text = taskDirs.Replace(text)
	return strings.Contains(text, "${") || strings.Contains(text, "%{")
}

// entryTypes has the type of a list's entries, by the type of the list.
var entryTypes = map[string]string{
	"list(string)": "string", "list(map(string))": Map, "list(map(number))": numberMap, "any": "any", Blocks: Block, Block: Block, Map: Map,
}

const numberMap = "map of numbers"

// decoder converts values to their keys' types, as HCL does.
type decoder struct{ open []Value }

func (d *decoder) value(path string, value any, key Key) (any, error) {
	switch value := value.(type) {
	case nil:
		return nil, nil
	case []any:
		return d.list(path, value, key)
	case map[string]any:
		switch key.Type {
		case Blocks:
			return d.list(path, []any{value}, key)
		case Block, Map, numberMap, "any":
			return d.block(path, value, key)
		}
		return nil, fmt.Errorf("%s: must be a %s (got a block)", path, key.Type)
	}
	text := fmt.Sprint(value)
	if number, isNumber := value.(float64); isNumber {
		text = strconv.FormatFloat(number, 'f', -1, 64)
		if key.Type == "bool" { // HCL takes "1", but not 1
			return nil, fmt.Errorf("%s: must be a bool: write true or false (got %.100s)", path, text)
		}
	}
	if isOpen(text) {
		return d.standIn(path, text, key), nil
	}
	converted, ok := convert(taskDirs.Replace(text), key.Type)
	if !ok {
		return nil, fmt.Errorf("%s: must be a %s (got %.100q)", path, key.Type, text)
	}
	return converted, nil
}

// standIn notes a text with variables, and returns the value to check in its place; nil: none.
func (d *decoder) standIn(path, text string, key Key) any {
	d.open = append(d.open, Value{path, text})
	mayBeEmpty := strings.IndexAny(text, "$%") == 0 && strings.HasSuffix(text, "}")
	if key.Type == "list(string)" || mayBeEmpty && strings.HasPrefix(path, "pool.ready_") {
		return nil
	}
	outer, _, _ := strings.Cut(path, ".")
	return cmp.Or(standIns[path], standIns[outer+".*"])
}

func (d *decoder) list(path string, list []any, key Key) (any, error) {
	entryType, isList := entryTypes[key.Type]
	isSingle := key.Type == Block || key.Type == Map
	if !isList || isSingle && len(list) > 1 {
		return nil, fmt.Errorf("%s: must be one %s (got a list of %d)", path, key.Type, len(list))
	}
	entries := []any{}
	for _, entry := range list {
		converted, err := d.value(path, entry, Key{entryType, key.Keys})
		if err != nil || isSingle {
			return converted, err
		}
		if converted != nil {
			entries = append(entries, converted)
		}
	}
	if isSingle {
		return nil, nil
	}
	return entries, nil
}

func (d *decoder) block(path string, block map[string]any, key Key) (map[string]any, error) {
	out := map[string]any{}
	for _, name := range slices.Sorted(maps.Keys(block)) {
		innerPath := strings.TrimPrefix(fmt.Sprintf("%.200s.%.64s", path, name), ".")
		inner, known := key.Keys[name]
		switch {
		case key.Keys == nil:
			inner.Type = map[string]string{Map: "string", numberMap: "number", "any": "any"}[key.Type]
		case name == "//": // a comment in HCL's JSON
			continue
		case !known:
			return nil, fmt.Errorf("%s: the driver has no such key: see docs/reference/job-config.md", innerPath)
		}
		converted, err := d.value(innerPath, block[name], inner)
		if err != nil {
			return nil, err
		}
		if isOpen(name) {
			d.open = append(d.open, Value{path, name})
			continue
		}
		out[name] = converted
	}
	// A mount's type and source decide what its other keys must be.
	if (path == "mount" || path == "mounts") && (isOpen(block["type"]) || isOpen(block["source"])) {
		return map[string]any{"type": "tmpfs", "target": out["target"]}, nil
	}
	return out, nil
}

// convert returns a single value as the given type, if HCL takes it for one.
func convert(text, kind string) (_ any, ok bool) {
	switch kind {
	case "number":
		number, err := strconv.ParseFloat(text, 64)
		if whole := int64(number); float64(whole) == number {
			return whole, err == nil
		}
		return number, err == nil
	case "bool":
		return text == "true" || text == "1", slices.Contains([]string{"true", "false", "1", "0"}, text)
	}
	return text, kind == "string" || kind == "any"
}
