// Command steps does what its arguments say, one after the other: VERB or VERB=VALUE. It stands
// in for a shell in images that have none.
package main

import (
	"bytes"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"
)

func main() {
	// It ends cleanly on SIGTERM, as programs with checkpoints do.
	term := make(chan os.Signal, 1)
	signal.Notify(term, syscall.SIGTERM)
	go func() {
		<-term
		fmt.Println("terminated")
		os.Exit(0)
	}()
	for _, arg := range os.Args[1:] {
		verb, value, _ := strings.Cut(arg, "=")
		if err := step(verb, value); err != nil {
			log.Fatal(err)
		}
	}
}

func step(verb, value string) (err error) {
	n, _ := strconv.Atoi(value)
	switch from, to, _ := strings.Cut(value, ":"); verb {
	case "say":
		fmt.Println(value)
	case "env":
		fmt.Println(os.Getenv(value))
	case "mib":
		for i := range n {
			_, err = os.Stdout.Write(bytes.Repeat([]byte{byte(i)}, 1<<20))
		}
	case "cat":
		_, err = io.Copy(os.Stdout, os.Stdin)
	case "copy":
		var data []byte
		if data, err = os.ReadFile(from); err == nil {
			err = os.WriteFile(to, data, 0o644)
		}
	case "touch":
		err = os.WriteFile(value, nil, 0o644)
	case "link":
		err = os.Symlink(from, to)
	case "end-if":
		if os.Remove(value) == nil {
			os.Exit(0)
		}
	case "interfaces":
		all, _ := net.Interfaces()
		fmt.Println(len(all))
	case "eat":
		fmt.Println(len(bytes.Repeat([]byte{1}, n<<20)))
	case "tick":
		for range time.Tick(200 * time.Millisecond) {
			fmt.Println("tick")
		}
	case "exit":
		os.Exit(n)
	}
	return err
}
