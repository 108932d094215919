// Package hosttransfer lets the simulation of runs, which needs internal packages of the servers, use hostd's transfers too.
package hosttransfer

import "github.com/joulecloud/joule/driver/internal/transfer"

// Run is the transfers of one task.
type Run = transfer.Run
