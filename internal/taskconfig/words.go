package taskconfig

import (
	"fmt"
	"maps"
)

// StringList converts a value that may be written as a list, a single string, or blocks
// with a path (devices { host_path = "/dev/fuse" }). nil stays nil.
func StringList(v any) []string {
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

// Merge returns a map that is written as one or more blocks of the same name. Later blocks win.
func Merge[V any](b []map[string]V) map[string]V {
	if len(b) == 0 {
		return nil
	}
	out := map[string]V{}
	for _, m := range b {
		maps.Copy(out, m)
	}
	return out
}
