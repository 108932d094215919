package dashboard

import (
	"fmt"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// volumesPage isn't live, because each list is a request to the region's bucket.
func volumesPage(v *visit) page {
	list := call(v, v.volumes.ListVolumes, &joulev1.ListVolumesRequest{Customer: v.Customer})
	return page{template: "volumes", Title: "Volumes", Section: "Volumes", data: data{
		"List": list, "QuotaGiB": upToTwoDecimals(float64(list.QuotaBytes) / (1 << 30)), "Problem": v.takeOutage(),
	}}
}

// size writes bytes in the units of `joule volume list`.
func size(bytes uint64) string {
	if bytes < 1000 {
		return fmt.Sprint(bytes, noBreakSpace, "B")
	}
	value, units := float64(bytes)/1000, []string{"kB", "MB", "GB", "TB"}
	for value >= 1000 && len(units) > 1 {
		value, units = value/1000, units[1:]
	}
	return fmt.Sprintf("%.1f%s%s", value, noBreakSpace, units[0])
}
