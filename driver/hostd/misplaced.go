package hostd

import (
	"fmt"
	"sync"

	"github.com/hashicorp/hcl/v2/gohcl"
)

// misplacedKeyHint returns a hint for a configuration key in the wrong block, such as "; it
// belongs in images { }", or "" for an unknown key.
func misplacedKeyHint(key string) string {
	if place := keyLocations()[key]; place != "" {
		return fmt.Sprintf("; it belongs %s", place)
	}
	return ""
}

// keyLocations maps each configuration key to the block where it belongs.
var keyLocations = sync.OnceValue(func() map[string]string {
	out := map[string]string{}
	for _, in := range []struct {
		place string
		keys  any
	}{
		{"outside of the blocks", file{}},
		{"in images { }", imagesFile{}},
		{"in isolation { }", isolationFile{}},
		{"in gpu { }", gpuFile{}},
	} {
		schema, _ := gohcl.ImpliedBodySchema(in.keys)
		for _, a := range schema.Attributes {
			if out[a.Name] == "" {
				out[a.Name] = in.place
			}
		}
	}
	return out
})
