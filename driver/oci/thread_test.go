package oci

import (
	"errors"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// A main thread that has entered a task's network stays there, and /proc/net then shows that network.
func TestMainThreadEntersNoNetwork(t *testing.T) {
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			for range 200 {
				err := inThread(func() error {
					if unix.Gettid() == unix.Getpid() {
						return errors.New("it runs on the main thread")
					}
					return nil
				})
				if err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
}
