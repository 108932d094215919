// Package check verifies that pools kept their guarantees while faults were injected. It shares no code
// with the settlement servers or the driver. Its input is a Record: when the tasks ran by their own logs,
// the ledger as `joule … --output json` prints it, and the list of faults. A Record is read from files, so
// a run can be checked again.
package check
