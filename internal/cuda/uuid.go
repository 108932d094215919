package cuda

import (
	"errors"
	"fmt"
	"strings"
)

// UUIDBytesMax bounds a UUID.
const UUIDBytesMax = 64

// CheckUUIDs reports every entry of a field that is no UUID of a GPU or a MIG
// device, or is there twice.
func CheckUUIDs(field string, uuids []string) error {
	var errs []error
	seen := map[string]bool{}
	for i, u := range uuids {
		switch {
		case !isUUID(u):
			errs = append(errs, fmt.Errorf(`%s[%d]: must be the UUID of a GPU ("GPU-...") or of a MIG device ("MIG-...") (got %q)`, field, i, u))
		case seen[u]:
			errs = append(errs, fmt.Errorf("%s[%d]: named twice (got %q)", field, i, u))
		}
		seen[u] = true
	}
	return errors.Join(errs...)
}

func isUUID(s string) bool {
	rest, ok := strings.CutPrefix(s, "GPU-")
	if !ok {
		rest, ok = strings.CutPrefix(s, "MIG-")
	}
	return ok && rest != "" && len(s) <= UUIDBytesMax && !strings.ContainsFunc(rest, func(r rune) bool {
		return r != '-' && (r < '0' || r > '9') && (r < 'a' || r > 'z') && (r < 'A' || r > 'Z')
	})
}
