package shim

import (
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// TestTaskName is the name under which joule-shim is a new host's test task.
const TestTaskName = "joule-test-task"

// RunTestTask keeps one core busy for three seconds, so that any offer earns something.
func RunTestTask() {
	for end := time.Now().Add(3 * time.Second); time.Now().Before(end); {
	}
}

// OpenTestGPUs opens the device nodes that CUDA needs, as far as the test task has them.
func OpenTestGPUs() error {
	nodes, _ := filepath.Glob("/dev/nvidia[0-9c]*")
	uvm, _ := filepath.Glob("/dev/nvidia-uvm")
	for _, node := range append(nodes, uvm...) {
		f, err := os.OpenFile(node, os.O_RDWR, 0)
		if err != nil {
			return fmt.Errorf("the task can't use its GPU: %w", err)
		}
		_ = f.Close() // nothing was written
	}
	return nil
}
