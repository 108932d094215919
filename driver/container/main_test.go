package container

import (
	"os"
	"testing"

	"github.com/joulecloud/joule/driver/machine/machinetest"
)

func TestMain(m *testing.M) { os.Exit(machinetest.Run(m)) }
