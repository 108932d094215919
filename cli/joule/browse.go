package main

import (
	"os"
	"os/exec"
	"runtime"

	"golang.org/x/term"
)

// browse opens a link on a desktop, if a person is at the terminal.
func browse(link string) {
	if !term.IsTerminal(int(os.Stdout.Fd())) {
		return
	}
	switch {
	case runtime.GOOS == "darwin":
		_ = exec.Command("open", link).Start()
	case runtime.GOOS == "windows":
		_ = exec.Command("rundll32", "url.dll,FileProtocolHandler", link).Start()
	case os.Getenv("DISPLAY")+os.Getenv("WAYLAND_DISPLAY") != "":
		_ = exec.Command("xdg-open", link).Start()
	}
}
