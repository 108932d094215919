// Package frame is what all commands share: their dependencies, the checks of flags and arguments,
// calls to a settlement server, printing, errors and exit codes.
package frame
