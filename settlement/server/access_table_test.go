package server

import (
	"fmt"
	"maps"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

func TestEveryProcedureHasItsRoles(t *testing.T) {
	unknown := maps.Clone(rules)
	delete(unknown, "/metrics/jobs") // a plain HTTP handler
	protoregistry.GlobalFiles.RangeFilesByPackage("joule.v1", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			if service.Name() == "PeerService" || service.Name() == "SealService" {
				continue // only servers reach these, on the Raft port
			}
			for k := range service.Methods().Len() {
				path := fmt.Sprintf("/%s/%s", service.FullName(), service.Methods().Get(k).Name())
				if r := rules[path]; len(r.grants) == 0 && !r.tokenless {
					t.Errorf("%s: nobody may call it: give it a row in access_table.go", path)
				}
				delete(unknown, path)
			}
		}
		return true
	})
	for path := range unknown {
		t.Errorf("%s has a row, but is no procedure", path)
	}
}
