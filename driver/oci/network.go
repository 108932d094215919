package oci

import (
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// InNetwork calls do on a thread that has entered a network namespace. Processes started by
// do inherit the namespace.
func InNetwork(namespace string, do func() error) error {
	ns, err := os.Open(namespace)
	if err != nil {
		return fmt.Errorf("network: %w", err)
	}
	return inThread(func() error {
		err := unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET)
		_ = ns.Close() // while it is open, older Nomads can't remove the group's network
		if err != nil {
			return fmt.Errorf("network: join %q: %w", namespace, err)
		}
		return do()
	})
}

// InNewNetwork runs do in a thread of a new network namespace, which has a loopback
// alone.
func InNewNetwork(do func() error) error {
	return inThread(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("network: make one: %w", err)
		}
		return do()
	})
}

// inThread calls do on a locked thread, which exits afterwards instead of returning to Go's
// scheduler.
func inThread(do func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() != unix.Getpid() {
			done <- do()
			return
		}
		// The main thread can't exit, and /proc/self/net shows its network. While this goroutine
		// holds it, the next one gets another thread.
		defer runtime.UnlockOSThread()
		done <- inThread(do)
	}()
	return <-done
}
