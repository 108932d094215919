package nomadguard

import (
	"testing"

	"github.com/joulecloud/joule/tools/testneeds"
)

func TestMain(m *testing.M) {
	testneeds.Isolate()
	m.Run()
}
