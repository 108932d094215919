package admission

import "testing"

func TestOneRefusalSaysHowToLeaveTheHostsNetwork(t *testing.T) {
	const static = `"Networks":[{"ReservedPorts":[{"Label":"http","Value":80}]}],`
	const advised = `"Networks":[{"Mode":"bridge","DynamicPorts":[{"Label":"http","To":80}]}],`
	for _, driver := range []string{"docker", "podman", "joule"} {
		for _, want := range []string{"config.network_mode", "remove the line", `mode = "bridge"`, "`to` instead of `static`"} {
			wantRefusal(t, driver, jobWithGroup(t, static+tasksWith(driver, `"image":"a","network_mode":"host"`, "")), want)
		}
		wantRefusal(t, driver, jobWithGroup(t, advised+tasksWith(driver, `"image":"a"`, "")), "")
	}
}
