package plugin

import (
	"github.com/joulecloud/joule/driver/nomadplugin"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
	"github.com/joulecloud/joule/internal/taskconfig"
)

// taskConfigSpec is the config block of a customer's task. Admission checks jobs against the same keys.
func taskConfigSpec() *nomadpb.Spec { return specOf(taskconfig.Schema) }

func specOf(keys map[string]taskconfig.Key) *nomadpb.Spec {
	fields := map[string]*nomadpb.Spec{}
	for name, key := range keys {
		switch key.Type {
		case taskconfig.Block:
			fields[name] = nomadplugin.Block(name, specOf(key.Keys))
		case taskconfig.Blocks:
			fields[name] = nomadplugin.Blocks(name, specOf(key.Keys))
		case taskconfig.Map:
			fields[name] = nomadplugin.Map(name, "string")
		default:
			fields[name] = nomadplugin.Attr(name, key.Type)
		}
	}
	return nomadplugin.Fields(fields)
}
