// Package enforce fines suppliers, on the leader, for what the settlement
// cluster can prove by itself (rules F3, T3, T4): an equivocation, which the
// ledger has as evidence already, and a host that is lost with leases open.
//
// A host counts as lost when a majority of the servers has not heard it for long, and
// Nomad has given up its allocation as well: two observers that fail apart from each
// other. (They still do where package evict had Nomad forget the node: a client that
// lives registers again and says how its allocations ended.) Its leases are then closed
// for that reason, which makes the entry that is the evidence. Whatever may be the
// observers' own fault fines nobody: a leader that is young, a minority of witnesses, a
// Nomad that does not answer, many hosts silent at once.
//
// Leases of lost hosts are closed whether suppliers are fined or not, for they hold
// customers' money. Where nobody is to be fined they close as the operator's doing,
// which is no evidence.
//
// What the fine comes to, whom it goes to and how it is contested is the
// ledger's: see its FineSchedule. While no stake is required, which a new
// ledger's policy doesn't, offences wait until it is, or their evidence is void.
package enforce
