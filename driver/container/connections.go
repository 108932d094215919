package container

import "github.com/joulecloud/joule/driver/tasknet"

// ResetConnections resets a frozen task's outgoing connections, and returns their number.
func (p *process) ResetConnections() (int, error) { return tasknet.ResetOutgoing(p.Pid) }
