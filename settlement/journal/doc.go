// Package journal keeps the history of the ledger on disk: every applied block
// in order, in segment files that only grow, with an index by lease, by account,
// by customer and by host.
//
// A segment journal-<first sequence>.jl begins with a header (magic, first
// sequence, digest of the block before, CRC-32C) and holds frames: length and
// CRC-32C, each uint32 little-endian, then the block's bytes as package wire
// writes them. The CRC covers the length too. The files "synced" and "flushed"
// name the last block that was on the disk at the last Sync and Flush, and are
// themselves on the disk before these return.
//
// The Raft log is the durable copy of a block until a snapshot lets it go. So
// Append does not fsync, and Open drops whatever is damaged behind the last
// Sync (a crash leaves such tails): those blocks are applied and appended
// again. Damage before it is an error that names file and offset.
//
// An auditor has the files alone: to Scan, damage is an error wherever it is. Only
// the beginning of a block may end the journal, behind the last Flush, as a server
// leaves it that runs or was killed.
//
// The index of the last segment is in memory; that of a full one is in a file
// journal-<first block>.jx beside it, with a checksum on each page, so that
// memory doesn't grow with the history and a start reads one segment only. It
// is no more than a copy: a missing or damaged index is made again from its
// segment. It also has what each account's balance changed by, block by block,
// and the entries of leases condensed, so that balances at a time and bills are
// answered without reading the blocks.
//
// A read must cost what its answer is worth, however many files there are. So each
// sixteen of them, and each sixteen such groups, have a file journal-<first
// block>.jx1, .jx2, … that says in which of them a lease, an account, a customer or a
// host comes up, and by how much balances change in all of them; it also has the sums
// of leases that are in half of them or more. A read goes down from the largest group
// to the files that matter. Groups are made in the background, at a quarter of one
// processor's time at most; one that is missing or damaged costs time and nothing
// else.
//
// These files have a form of their own because a busy segment has a key for nearly
// each usage record: writing one takes 100 ns, sorting included, and 260 ns in
// Pebble's tables, without it.
//
// Full segments are compressed, and old ones can move to an Archive (pack.go). Each
// step replaces the file under its name, by a rename, after the new form was read back.
// All other code sees the plain bytes (unpack.go).
//
// Nothing here is read by the state machine.
package journal
