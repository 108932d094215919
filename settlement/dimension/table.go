package dimension

// The indexes of Table. Stored data and the API's field numbers follow this order: append only.
const (
	Base = iota
	CPU
	GPU
	Memory
	Traffic
	Disk

	Count // how many dimensions there are
)

// LastKind is the highest command kind that a row of Table takes.
const LastKind = 58

// Table describes every dimension.
var Table = [Count]Dimension{
	Base:   {Name: "base", Item: "task", Total: "wall", Unit: millis, Bound: "witnessed", Grain: 1},
	CPU:    {Name: "cpu", Item: "core used", Total: "cpu", Unit: millis, Bound: "cores", Grain: 1000},
	GPU:    {Name: "gpu", Item: "device held", Total: "gpu", Unit: millis, Bound: "gpus", Grain: 1},
	Memory: {Name: "memory", Item: "GiB reserved", Total: "memory", Unit: mibMillis, Bound: "memory", Grain: 1024},
	Traffic: {
		Name: "traffic", Item: "GiB", Total: "traffic", Unit: bytes, Bound: "bandwidth",
		Kinds:     Kinds{Offer: 53, Lease: 54, Batch: 55},
		MaxPerMs:  125_000, // 1 Gbit/s
		HoldPerMs: 12_500,  // 100 Mbit/s
	},
	Disk: {
		Name: "disk", Item: "GiB held on disk", Total: "disk", Unit: mibMillis, Bound: "disk",
		Kinds:     Kinds{Offer: 56, Lease: 57, Batch: 58},
		MaxPerMs:  1 << 20,  // 1 TiB
		HoldPerMs: 10 << 10, // 10 GiB
		LimitKey:  "disk_limit",
	},
}

var (
	millis    = Unit{Symbol: "ms", PerPrice: 3_600_000, Divisor: "3600000 ms/h"}
	mibMillis = Unit{Symbol: "MiB·ms", PerPrice: 3_600_000 * 1024, Divisor: "3600000 ms/h ÷ 1024 MiB/GiB"}
	bytes     = Unit{Symbol: "bytes", PerPrice: 1 << 30, Divisor: "1073741824 bytes/GiB", Counter: true}
)
