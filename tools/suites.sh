# shellcheck shell=bash
# The tests of `make test-full` that take turns in CI. test-full.sh reads this file, and defines its functions.
#
#   suite NAME SECONDS PATHS...  SECONDS is what the suite adds to CI on two 2 GHz cores, with warm caches.
#                                After a change in PATHS, or in the files of its stories, it gets an early turn.
#   its_stories TESTS...         names its tests in cli/e2e
#   its_tests PACKAGE TEST       names tests that only this suite runs, and others skip. '*' stands for all.
#
# What is in no suite runs every time. `make arch` checks that these are the promises' stories, and no others.

# The slowest packages whose tests don't depend on real time.
export computing='settlement/ledger settlement/journal settlement/audit settlement/wire settlement/leader/failover settlement/internal/examiner'
export server_packages='settlement raftstore keepalive'
export other_packages='cli internal jobs tools'

# shellcheck disable=SC2086 # the variables are lists
{
	suite driver-packages 300 driver
	suite server-packages 210 $server_packages
	suite other-packages 100 $other_packages
	suite computing-packages 90 $computing
	suite driver-race 110 driver
	suite server-race 260 $server_packages tools/sim
	suite computing-race 330 $computing settlement/internal/volumes
}

suite ledger-simulations 120 settlement/{ledger,journal,node,cluster,audit,wire} raftstore tools/{sim,simreplay}
its_tests tools/sim '*'

suite pool-simulations 220 settlement/leader/{failover,capacity,silence} settlement/witness driver/{standby,session} driver/hostd/{member,terms}.go tools/{pooltorture,wan,wandemo}
its_stories TestTortureFailover TestDemoCapacity

suite mutants 240 tools/mutants settlement/{ledger,wire,journal,node,audit,cluster,witness,server,internal/volumes} raftstore driver/{meter,spool,relay}

suite guest 270 driver/{cgroup,container,doctor,join,procevent,shim} tools/{freshmachine,nfpm,vm}
its_tests tools/freshmachine TestHostWithCgroupsV2

suite existing-nomad 130 driver/{doctor,join,internal/nomadclient,internal/nomadguard} tools/{freshmachine,nfpm,runc} docs/guides/supplier/manual-install.md
its_tests tools/freshmachine TestExistingNomad

suite container 130 cli/{demo,devcluster} tools/{testneeds,preflight.sh,unprivileged.sh}

suite cashier 80 settlement/cashier tools/{cashiertorture,geth,stripemock}
its_tests tools/cashiertorture '*'

suite terraform 130 terraform
its_tests terraform/e2e '*'

suite interop 30 tools/internal/interop tools/interop settlement/{gateway,tunnel,internal/mux} driver/relay
its_tests tools/internal/interop '*'

suite demo 110 cli/{demo,devcluster,outside}
its_stories TestDemoPrintsTheREADMETranscript TestDemoOfManyShortTasksUnderLoad TestDemoWithoutContainers TestCrashedDemoLeavesNothing \
	TestInterruptedDemoSaysSo TestPreflight TestDevGetsItsUsualPortsAfterAKill TestManualCommands

suite installation 50 tools/nfpm driver/doctor Makefile
its_stories TestPackage TestPackageFindsPluginDir TestUnit TestPackageRespectsTheUnitsState TestServerPackage TestInstalledPrograms \
	TestNoticesNameNomadsOtherLicences TestPackageLeavesAnOwnClientItsDrivers

suite tasks 130 driver/{container,hostd,image,oci,plugin,shim}
its_stories TestNomadCommands TestNoFunds TestFundsRunOut TestBadConfigBlock TestTooDear TestNomadsExampleJob TestDockerJob TestExecTTY \
	TestExecConformsInAnImage TestCPUIsBilled TestImage TestLaunchedProgramSeesNoInterfaces TestTasksLeakNothing TestRestartPolicy TestAllocRestart \
	TestVolumes TestArtifactsTemplatesAndEnvironment TestLogsAreOutOfReach TestKillSignalAndTimeout TestCoresPriceAndNoLogs TestTaskCommands TestDiskLimit

suite hosts 225 driver/{gpu,hostd,internal,owner,session,spool} settlement/internal/{examiner,hostfront,runwait} settlement/leader/{enforce,evict}
its_stories TestSilentHostIsReplaced TestPurgedHostReturns TestGPUsAreMeasured TestGPUOnARealAgent TestHostCannotInventWork TestNodeAttributes \
	TestBadJobsFailBeforeTheirTasksStart TestArtifactsCannotReachTheHost TestHostMovesToTheLink TestOwnerPauses \
	TestU9_HungHostIsPaidToItsLastCheckpoint TestDisconnectedClient TestR7_ARunOutlastsAnOutage

suite cards 130 driver/{gpu,internal/gpuwatch,meter} driver/hostd/gpu*.go driver/plugin/deviceplugin.go internal/runjudge
its_stories TestDemoCards TestH8_ARunResumesOnAnotherCard TestH8_AnAttachedRunKeepsItsLastGoodCheckpoint

suite crashes 150 driver/{hostd,plugin,shim} driver/internal/{nomadguard,tasklogs}
its_stories TestCrashTable

suite networks 70 driver/{container,internal/cni,netwatch,relay,tasknet} settlement/{gateway,tunnel}
its_stories TestHostNetwork TestNoNetwork TestBridgeNetwork TestBridgeFence TestGroupsMeet TestPrivateNames TestCLIAndHostdUseTheProxy TestDemoGateway

suite front 285 settlement/{dashboard,nomad,server} settlement/internal/{admission,front,signup,tenants}
its_stories TestFrontDoor TestUpgradeToTheFrontDoor TestCurrentNomadCLI TestCurrentNomadBehindTheFront TestThreeServersWithTokens TestSignUp \
	TestAJobsSafeguardsHold TestDashboardTour TestCustomersDay

suite market 70 settlement/internal/{hostfront,market,nomadstate}
its_stories TestMarket TestPlacementByCost TestBenchRegion

suite turns 90 settlement/internal/{queue,tenants,turns}
its_stories TestR8_TeamsShareALab

suite broken-host 200 internal/{runjudge,startcode} settlement/internal/{market,nomadstate,reliability} cli/batch/retry.go driver/hostd/{begin,start}.go
its_stories TestSweepsOutliveABrokenHost

suite apps 190 cli/{app,internal/apps} internal/appcontrol settlement/{gateway,leader/capacity,leader/failover}
its_stories TestCronJobsSecretsAndSleepingApps TestAppWithVolumes TestPageSurvivesItsHost TestPoolFollowsItsUsers TestServicesInDailyLife \
	TestDaemonsEndDuringADeployment TestPoolThroughPlannedWork TestRedisOutlivesItsHost

suite runs 200 cli/batch driver/{batchinit,internal/idlestop} driver/hostd/stopidle.go internal/{bucket,runjudge,volume} settlement/internal/{runs,volumes}
its_stories TestArrayRunsOnASmallBudget TestAnAttachedRunsFilesComeThroughTheRegion TestRunACommand TestR4_ARunWaitsForItsVolume \
	TestRunSaysWhatStoppedIt TestRunCarriesEveryByte TestRunInABridgeNetwork TestRunOnADrainedHost TestRunByItsName TestBenchSSH \
	TestAnIdleRunIsSavedAndStopped TestVolumesOutliveRuns TestVolumesSurviveMoves TestBenchVolumes TestBenchBucket

suite maps 110 cli/internal/mapper
its_stories TestMapEnds TestBenchMap TestCheckedMap

suite python 520 cli/python jobs/python
its_stories TestTrainThenServe TestSpawnAndDeploy TestPython

suite python-programs 600 cli/python/joule cli/python/tests/programs
its_stories TestOrdinaryPrograms

suite python-oldest 400 cli/python/joule
its_stories TestOldestPython

suite models 60 cli/e2e/testdata/tinymodel.py jobs/model.nomad.hcl internal/model driver/image/model.go
its_stories TestLlamaCpp TestModelServing TestDemoModel TestBenchModel

members=(driver/internal/pgmember driver/joule-postgres internal/pgrules internal/dbstatus jobs/postgres.nomad.hcl cli/demo/database)

suite database-torture 280 "${members[@]}"
its_stories TestDatabaseTorture

suite database-failovers 170 "${members[@]}" cli/demo/measure/database.go
its_stories TestDemoDatabase TestPostgresStandbyTooFarBehind

suite database-upgrades 240 "${members[@]}" cli/internal/postgres
its_stories TestDatabaseUpgrades

suite database-commands 260 "${members[@]}" cli/internal/postgres cli/internal/apps/db{,change,data}.go cli/e2e/dbdaily_test.go
its_stories TestDatabaseKeepsItsData TestApplicationForAYear

suite location 60 {cli,settlement}/{*,internal/*}/location.go cli/internal/*/*near.go settlement/gateway/distance.go \
	settlement/internal/locator settlement/tunnel internal/geo driver/hostd/locate.go driver/relay
its_stories TestWorld
