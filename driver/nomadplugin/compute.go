package nomadplugin

import (
	"cmp"

	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
)

// MHzPerCore returns the agent's figure for the mean speed of the node's cores, or 0 if it
// sent none.
func MHzPerCore(c *nomadpb.NomadConfig) float64 {
	node := c.GetDriver().GetTopology()
	cores := node.GetCores()
	if len(cores) == 0 {
		return 0
	}
	total := node.GetOverrideTotalCompute()
	if total == 0 {
		for _, core := range cores {
			total += cmp.Or(core.BaseSpeed, core.MaxSpeed, core.GuessSpeed)
		}
	}
	return float64(total) / float64(len(cores))
}
