package join

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/joulecloud/joule/driver/internal/nomadclient"
)

// chooseClient decides whether Joule's Nomad client is the machine's only one. An agent that is in use stays as it is,
// because a client that restarts without a task's driver, or in another directory, leaves that task running unmanaged.
func (s *setup) chooseClient(ctx context.Context) error {
	if exists(s.client.DropIn()) {
		return nil
	}
	unit := nomadclient.Only.Unit
	hasService := systemctl(ctx, "is-active", "--quiet", unit) == nil || systemctl(ctx, "is-enabled", "--quiet", unit) == nil
	helpers := taskHelpers("/proc")
	if !hasService && len(helpers) == 0 && !isTaken(nomadclient.Only.Port) {
		return nil
	}
	refusal := s.ReplaceNomad()
	if refusal == nil && len(helpers) > 0 {
		return fmt.Errorf("--replace-nomad: this machine's Nomad has tasks, which nothing would manage afterwards (see the processes %s): "+
			"run `nomad node drain -self -enable` first, or leave the flag out to keep that Nomad", strings.Join(helpers, ", "))
	}
	if refusal == nil || namesDriver("/etc/nomad.d") { // one hostd can't serve two clients
		return refusal
	}
	if !exists(bundledNomad) { // from 1.7 on, all clients of a machine set the cores of the same cgroups
		return errors.New("this machine has a Nomad of its own, and a second client needs the Nomad that comes with the package joule-host: " +
			"install that package, or drain this node and add --replace-nomad")
	}
	s.client = nomadclient.Second
	return nil
}

func isTaken(port string) bool {
	listener, err := net.Listen("tcp", ":"+port) // it fails if the port is taken on any address
	if err != nil {
		return true
	}
	_ = listener.Close()
	return false
}

// namesDriver reports whether the Nomad client with this configuration was set up for Joule by hand.
func namesDriver(dir string) bool {
	files, _ := filepath.Glob(dir + "/*")
	return slices.ContainsFunc(files, func(file string) bool {
		text, _ := os.ReadFile(file)
		isConfig := filepath.Ext(file) == ".hcl" || filepath.Ext(file) == ".json"
		return isConfig && strings.Contains(string(text), plugins[0])
	})
}

// taskHelpers returns the processes that Nomad runs beside each task. Unlike Nomad's API, that needs no token,
// and works while the agent is down.
func taskHelpers(procDir string) (pids []string) {
	files, _ := filepath.Glob(procDir + "/[0-9]*/cmdline")
	for _, file := range files {
		text, _ := os.ReadFile(file) // the process may have ended
		args := strings.Split(string(text), "\x00")
		if len(args) > 1 && filepath.Base(args[0]) == "nomad" && slices.Contains([]string{"logmon", "executor", "docker_logger"}, args[1]) {
			pids = append(pids, filepath.Base(filepath.Dir(file)))
		}
	}
	return pids
}

// writeSecondUnit comes before hostd starts, which learns from the unit whose bridge to limit.
func (s *setup) writeSecondUnit(ctx context.Context) error {
	if s.client != nomadclient.Second || exists(s.client.DropIn()) {
		return nil
	}
	s.Say("This machine's Nomad and its jobs stay as they are. To keep cores, memory or GPUs for them, set `sell` in %s, and join again.", ConfigFile)
	if err := s.put(s.client.UnitFile(), []byte(nomadUnitText), 0o644); err != nil {
		return err
	}
	return s.put(s.client.DropIn(), s.dropInText(ctx), 0o644)
}
