// Package sim runs whole settlement clusters in the virtual time of a
// testing/synctest bubble: the real hashicorp/raft under the real raftstore with
// its snapshots, the real raft-wal, journal, ledger and node. Clients use any server,
// which forwards to the leader, and retry under the same key; hosts send signed usage.
//
// The faults (faults.go, replace.go):
//
//   - The network drops, delays and repeats messages, snapshots too, and is cut one way or both.
//   - A process dies and leaves its page cache, or the power goes and takes unsynced writes along.
//   - Writes and syncs fail, bits flip, and disks are replaced by empty ones.
//   - Servers are removed and added, leaders hand over, and clocks are set forward and back.
//
// During a run, each server must keep the entries, Raft terms and votes that it has
// acknowledged (acks.go). Afterwards everything is healed and the history is checked (check.go):
//
//   - Every acknowledged command is in every server's journal with the result that was
//     acknowledged, in an order that real time allows.
//   - No command is there whose client was told that nothing had happened.
//   - Every read saw everything that was acknowledged before it.
//   - Every server has the same blocks, and their audit finds nothing.
//   - No honest usage is refused in a run whose clocks are left alone.
//
// Under `make sim`, a seed repeats its run exactly, given the same code and Go release
// (tools/simreplay). Under plain `go test`, as with the race detector, Go's scheduler
// varies the runs. SIM_LOG=1 prints the servers' logs.
//
// stopped_test.go runs the leader's duties against hosts that go on reporting a stopped job.
//
// `make soak` runs one such cluster for a month and plots what it uses (soak_test.go).
package sim
