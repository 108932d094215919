package shim

import "time"

// TestTaskName is the name under which joule-shim is a new host's test task.
const TestTaskName = "joule-test-task"

// RunTestTask keeps one core busy for three seconds, so that any offer earns something.
func RunTestTask() {
	for end := time.Now().Add(3 * time.Second); time.Now().Before(end); {
	}
}
