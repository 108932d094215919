// Package cashier books the money that providers receive, and has them pay withdrawals.
//
// Each payment is an Item in the Store, and each step is stored before it is taken, so the process may
// be killed at any moment. A Provider finds out what happened outside and writes that into items. Its Desk
// carries the items to the ledger, which books a reference once.
//
// A call without an answer changes no item and is repeated. What the cashier can't decide from evidence is
// held for a person.
package cashier
