package plugin

import (
	"fmt"
	"maps"
)

// stringList converts a value that may be written as a list, a single string, or blocks
// with a path (devices { host_path = "/dev/fuse" }). nil stays nil.
func stringList(v any) []string {
	var list []any
	switch v := v.(type) {
	case nil:
		return nil
	case []string:
		return v
	case []any:
		list = v
	default:
		list = []any{v}
	}
	out := make([]string, len(list))
	for i, x := range list {
		switch x := x.(type) {
		case []byte:
			out[i] = string(x)
		case map[string]any:
			out[i], _ = x["host_path"].(string) // "": the block lacks it
		default:
			out[i] = fmt.Sprint(x)
		}
	}
	return out
}

// blocks is a map that is written as one or more blocks of the same name. Later blocks win.
type blocks[V any] []map[string]V

func (b blocks[V]) all() map[string]V {
	if len(b) == 0 {
		return nil
	}
	out := map[string]V{}
	for _, m := range b {
		maps.Copy(out, m)
	}
	return out
}
