package plugin

import (
	"fmt"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
)

// cacheAttributes publishes the size of the host's cache. A hostd that reports it also mounts models.
func cacheAttributes(cacheMiB int64, attributes map[string]*nomadpb.Attribute) {
	if cacheMiB == 0 {
		return
	}
	attributes[attrPrefix+".serving"] = intAttr(1)
	attributes[attrPrefix+".cache_mib"] = intAttr(cacheMiB)
	for _, step := range hostapi.CacheSteps(cacheMiB) {
		attributes[fmt.Sprint(attrPrefix, ".cache_below.", step)] = boolAttr(true)
	}
}
