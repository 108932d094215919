package doctor

import (
	"os"
	"testing"

	"github.com/joulecloud/joule/driver/machine/machinetest"
	"github.com/joulecloud/joule/tools/testneeds"
)

func TestMain(m *testing.M) {
	testneeds.Isolate()
	os.Exit(machinetest.Run(m))
}
