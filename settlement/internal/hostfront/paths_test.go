package hostfront

import (
	"strings"
	"testing"
)

func TestHostsGetNoTaskThatLeavesItsDirectory(t *testing.T) {
	for want, task := range map[string]object{
		"joule":                 {"Name": "web", "Templates": []any{object{"DestPath": "local/a"}}, "Identity": nil},
		"name: must":            {"Name": ".."},
		"source: must":          {"Name": "web", "Templates": []any{object{"SourcePath": "../other/secrets/a"}}},
		"artifact.destination":  {"Name": "web", "Artifacts": []any{object{"RelativeDest": "../other"}}},
		"dispatch_payload.file": {"Name": "web", "DispatchPayload": object{"File": "../../../alloc-id/a"}},
		"identity.filepath":     {"Name": "web", "Identities": []any{object{"Filepath": "../other"}}},
	} {
		task["Driver"] = driverName
		group := object{"Name": "g", "Tasks": []any{task}}
		if err := (&Link{}).rewriteAlloc(object{"TaskGroup": "g", "Job": object{"TaskGroups": []any{group}}}); err != nil {
			t.Fatal(err)
		}
		if got := text(task["Driver"]); !strings.Contains(got, want) {
			t.Errorf("got the driver %q, want %q in it", got, want)
		}
	}
}
