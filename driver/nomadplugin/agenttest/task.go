package agenttest

import (
	"crypto/rand"
	"fmt"
	"testing"

	"github.com/joulecloud/joule/driver/nomadplugin"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
)

// Task returns a task in a new allocation, with config as its driver configuration.
func Task(t *testing.T, name string, config any) *nomadpb.TaskConfig {
	t.Helper()
	id := make([]byte, 20)
	_, _ = rand.Read(id)
	alloc := fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:16])
	b, err := nomadplugin.Encode(config)
	if err != nil {
		t.Fatal(err)
	}
	return &nomadpb.TaskConfig{
		Id: fmt.Sprintf("%s/%s/%x", alloc, name, id[16:]), AllocId: alloc, Name: name, MsgpackDriverConfig: b,
		Resources: &nomadpb.Resources{AllocatedResources: &nomadpb.AllocatedTaskResources{
			Cpu:    &nomadpb.AllocatedCpuResources{CpuShares: 100},
			Memory: &nomadpb.AllocatedMemoryResources{MemoryMb: 64},
		}},
	}
}
