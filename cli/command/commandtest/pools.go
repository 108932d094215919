package commandtest

import (
	"context"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func pool() *joulev1.Pool {
	return &joulev1.Pool{Id: 1, Customer: "acme", Job: "llm", Group: "serve", Slots: 2, Held: 2, Standbys: 1, Ready: 1}
}

func move(why, fault string) *joulev1.SlotMove {
	const at = 1_793_534_400_000_000
	return &joulev1.SlotMove{Slot: 1, Epoch: 3, FromLease: 4, ToLease: 6, Why: why, Fault: fault, LastBeatUs: at, SuspectedUs: at + 260_000, SuspendedUs: at + 264_000,
		SilentUs: at + 551_000, ActivatedUs: at + 555_000, RunsUs: at + 561_000}
}

// ListPools implements SettlementServiceHandler.
func (s *Server) ListPools(ctx context.Context, req *joulev1.ListPoolsRequest) (*joulev1.ListPoolsResponse, error) {
	return answer(ctx, s, "ListPools", req, func() *joulev1.ListPoolsResponse {
		return &joulev1.ListPoolsResponse{Pools: []*joulev1.Pool{pool()}}
	})
}

// GetPool implements SettlementServiceHandler.
func (s *Server) GetPool(ctx context.Context, req *joulev1.GetPoolRequest) (*joulev1.GetPoolResponse, error) {
	return answer(ctx, s, "GetPool", req, func() *joulev1.GetPoolResponse {
		return &joulev1.GetPoolResponse{Pool: pool(), PriceNusdPerHour: 2_610_000_000, StandbyPriceNusdPerHour: 90_000_000,
			Size:  &joulev1.PoolSize{Active: 2, Standby: 1, Count: 3, Why: "12 requests at once, 10 for each task: 2 active; 1 on standby: as the job says"},
			Moves: []*joulev1.SlotMove{move("host silent", "supplier")}, Members: []*joulev1.PoolMember{
				{LeaseId: 6, Host: "crowd-1", Supplier: "home-lab", State: "active", Slot: 1, Epoch: 3, HeardMs: 40, TermMs: 500},
				{LeaseId: 5, Host: "dc-1", Supplier: "west-dc", State: "active", Slot: 2, Epoch: 2, HeardMs: 90, TermMs: 500},
				{LeaseId: 4, Host: "dc-2", Supplier: "west-dc", State: "silent", HeardMs: -1},
				{LeaseId: 7, Host: "crowd-2", Supplier: "home-lab", State: "standing by", HeardMs: 12, TermMs: 1800}}}
	})
}

// MoveSlot implements SettlementServiceHandler.
func (s *Server) MoveSlot(ctx context.Context, req *joulev1.MoveSlotRequest) (*joulev1.MoveSlotResponse, error) {
	return answer(ctx, s, "MoveSlot", req, func() *joulev1.MoveSlotResponse {
		return &joulev1.MoveSlotResponse{Move: move("drill", "none")}
	})
}

// GetCapacity implements SettlementServiceHandler.
func (s *Server) GetCapacity(ctx context.Context, req *joulev1.GetCapacityRequest) (*joulev1.GetCapacityResponse, error) {
	return answer(ctx, s, "GetCapacity", req, func() *joulev1.GetCapacityResponse {
		of := func(cores, memory, gpus uint32) *joulev1.Resources {
			return &joulev1.Resources{MilliCores: cores, MemoryMib: memory, Gpus: gpus}
		}
		return &joulev1.GetCapacityResponse{Hosts: []*joulev1.CapacityOfHosts{
			{Class: "crowd", Supplier: "home-lab", Hosts: 2, Closed: 1, Total: of(16_000, 65_536, 0), Used: of(1500, 2048, 0), Standby: of(500, 1024, 0), Free: of(6000, 30_000, 0)},
			{Class: "datacenter", Supplier: "west-dc", Hosts: 1, Total: of(64_000, 262_144, 8), Used: of(32_000, 131_072, 8), Standby: of(0, 0, 0), Free: of(32_000, 131_072, 0)}},
			Customers: []*joulev1.CustomerUse{{Customer: "acme", Tasks: 3, CpuMhz: 7500, MemoryMib: 3072, Gpus: 8, WaitingRuns: 12, LongestWaitMs: 5_400_000}, {Customer: "rival", Tasks: 1}},
			Unplaced:  []*joulev1.UnplacedWork{{Namespace: "acme", Job: "train", Group: "run", Count: 2, Why: "1 host whose GPUs are in use; 2 hosts without such a GPU"}}}
	})
}
