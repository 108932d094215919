package machine

import "testing"

func TestInhibitorThatEndsIsAnError(t *testing.T) {
	for _, program := range []string{"true", "false", "/no/such/program"} {
		if inhibit(t.Context(), program) == nil {
			t.Errorf("%s: got no error", program)
		}
	}
}
