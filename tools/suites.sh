# shellcheck shell=bash
# The slow tests that take turns in CI. test-full.sh reads this file, and defines its functions.
#
# A suite runs for one commit in four, and for every commit once its paths differ from the last release.
# Each promise has a story that is in no suite. docs/internals/development.md lists them, and `make arch` checks that.

suite cashier 0 settlement/cashier tools/cashiertorture tools/geth tools/stripemock
its_package tools/cashiertorture

suite terraform 1 terraform
its_package terraform/e2e

suite interop 2 tools/internal/interop tools/interop settlement/gateway settlement/tunnel settlement/internal/mux driver/relay
its_package tools/internal/interop

suite llama 2 cli/e2e/llama_test.go cli/e2e/testdata/tinymodel.py jobs/model.nomad.hcl internal/model driver/image/model.go
its_stories TestLlamaCpp

members=(driver/internal/pgmember driver/joule-postgres internal/pgrules internal/dbstatus jobs/postgres.nomad.hcl cli/demo/database)

suite database-torture 0 "${members[@]}" cli/e2e/dbtorture_test.go
its_stories TestDatabaseTorture

suite database-failovers 1 "${members[@]}" cli/demo/measure/database.go cli/e2e/database_test.go
its_stories TestDemoDatabase TestPostgresStandbyTooFarBehind

suite database-upgrades 2 "${members[@]}" cli/internal/postgres cli/e2e/dblifecycle_test.go
its_stories TestDatabaseUpgrades

suite database-commands 3 "${members[@]}" cli/internal/postgres/{change,config,dump,losses,stop}.go cli/internal/apps/db{,change,data}.go cli/e2e/dbdaily_test.go
its_stories TestDatabaseKeepsItsData

suite location 2 {cli,settlement}/{*,internal/*}/location.go cli/internal/*/*near.go settlement/gateway/distance.go \
	settlement/internal/locator settlement/tunnel internal/geo driver/hostd/locate.go driver/relay cli/e2e/world_test.go
its_stories TestWorld

suite pool-simulations 1 settlement/leader/{failover,capacity,silence} settlement/witness driver/{standby,session} driver/hostd/{member,terms}.go tools/{pooltorture,wan,wandemo}
its_stories TestTortureFailover TestDemoCapacity

suite ledger-simulations 3 settlement/{ledger,journal,node,cluster,audit,wire} raftstore tools/sim
its_package tools/sim
