package cgroup

import (
	"errors"
	"fmt"
	"strconv"
)

// cpuLimitPeriodUsec is the kernel's default period.
const cpuLimitPeriodUsec = 100_000

// LimitCPU lets the group's processes use so many thousandths of a core, from now on.
func (g *Group) LimitCPU(milliCores int64) error {
	const leastUsec = 1000 // the kernel refuses less
	quota := strconv.FormatInt(max(milliCores*cpuLimitPeriodUsec/1000, leastUsec), 10)
	period := strconv.Itoa(cpuLimitPeriodUsec)
	dir := g.controller("cpu")
	var err error
	if _, v1 := g.host.v1["cpu"]; v1 {
		err = errors.Join(write(dir, "cpu.cfs_period_us", period), write(dir, "cpu.cfs_quota_us", quota))
	} else {
		err = write(dir, "cpu.max", quota+" "+period)
	}
	if err != nil {
		return fmt.Errorf("limit %q to %d millicores: %w", g.id, milliCores, err)
	}
	return nil
}
