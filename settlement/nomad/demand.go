package nomad

import (
	"fmt"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/money"
)

// mhzPerCore converts a reservation to cores. A host's own figure isn't used, since it could lower its quote with it.
const mhzPerCore = 2500

// Demand is what a task is expected to use in an hour. It is the same on every host.
type Demand struct {
	Reserved   float64 // cores
	Cores      float64 // a busy task takes a whole core even if it reserves less
	MemoryGiB  float64
	DiskGiB    float64
	TrafficGiB float64
}

func demandOf(group *api.TaskGroup, task *api.Task) Demand {
	r := valueOr(task.Resources, api.Resources{})
	d := Demand{Reserved: float64(max(valueOr(r.CPU, 100), 1)) / mhzPerCore, MemoryGiB: float64(max(valueOr(r.MemoryMB, 300), 0)) / 1024}
	if cores := valueOr(r.Cores, 0); cores > 0 {
		d.Reserved = float64(cores)
	}
	d.Cores = d.Reserved
	if task.Config["cpu_hard_limit"] != true {
		d.Cores = max(d.Reserved, 1)
	}
	diskMiB := valueOr(valueOr(group.EphemeralDisk, api.EphemeralDisk{}).SizeMB, 300)
	d.DiskGiB = float64(max(diskMiB, 0)) / 1024 / float64(len(group.Tasks))
	if task.Config["network_mode"] != "none" {
		d.TrafficGiB = 1
	}
	return d
}

// The keys of a job's meta block that cap the price of its Demand, in USD an hour.
const (
	MaxHourlyMeta        = "joule_max_hourly"
	MaxStandbyHourlyMeta = "joule_max_standby_hourly"
)

// StrictCapMeta, with the value "true", makes MaxHourlyMeta and MaxStandbyHourlyMeta limit the charge too, whatever a task uses (rule U10).
const StrictCapMeta = "joule_strict_cap"

// PriceCap is the most that a job pays for a task, in nUSD an hour. 0 is no limit.
type PriceCap struct{ Active, Standby int64 }

// Allows reports whether a task's prices are within the cap.
func (c PriceCap) Allows(active, standby float64) bool {
	return (c.Active == 0 || active <= float64(c.Active)) && (c.Standby == 0 || standby <= float64(c.Standby))
}

// PriceCapOf reads a job's cap.
func PriceCapOf(job *api.Job) (c PriceCap, err error) {
	if c.Active, err = capIn(job, MaxHourlyMeta); err != nil {
		return c, err
	}
	switch strict := job.Meta[StrictCapMeta]; {
	case strict != "" && strict != "true" && strict != "false":
		return c, fmt.Errorf(`meta.%s: want "true" or "false", got %.40q`, StrictCapMeta, strict)
	case strict == "true" && c.Active == 0:
		return c, fmt.Errorf("meta.%s: needs an amount in meta.%s", StrictCapMeta, MaxHourlyMeta)
	}
	c.Standby, err = capIn(job, MaxStandbyHourlyMeta)
	return c, err
}

// NoPriceCap is the value of a cap that was switched off on purpose.
const NoPriceCap = "none"

func capIn(job *api.Job, key string) (int64, error) {
	text := job.Meta[key]
	if text == "" || text == NoPriceCap {
		return 0, nil
	}
	return money.ParsePositive(money.USD, fmt.Sprint("meta.", key), text)
}
