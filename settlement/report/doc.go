// Package report sums money and usage by day, customer, job, supplier and host, lists
// payments, and finds names. It answers from an index that it derives from the journal, in
// one bbolt file. The ledger never reads it, and applying a command never waits for it.
//
// The index reads new blocks into a batch in memory, which it writes once a minute or when
// it is full. A query first reads the journal to its end, then joins file and batch. So
// answers are live without a write to disk.
//
// The file is only a copy. It names the last block in it by sequence and digest, and each
// record has a checksum. If it is missing, damaged, of another format or of another
// history, the index starts again at the first block.
package report
