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
	suite driver-packages 240 driver
	suite server-packages 240 $server_packages
	suite other-packages 120 $other_packages
	suite computing-packages 150 $computing
	suite driver-race 120 driver
	suite server-race 240 $server_packages internal/virtualtime tools/sim
	suite computing-race 300 $computing settlement/internal/volumes
}

suite ledger-simulations 120 settlement/{ledger,journal,node,cluster,audit,wire} raftstore tools/sim
its_tests tools/sim '*'

suite pool-simulations 240 settlement/leader/{failover,capacity,silence} settlement/witness driver/{standby,session} driver/hostd/{member,terms}.go tools/{pooltorture,wan,wandemo}
its_stories TestTortureFailover TestDemoCapacity

suite guest 300 driver/{cgroup,container,doctor,join,procevent,shim} tools/{freshmachine,nfpm,vm}
its_tests tools/freshmachine TestHostWithCgroupsV2

suite container 150 cli/{demo,devcluster} tools/{testneeds,preflight.sh,unprivileged.sh}

suite cashier 120 settlement/cashier tools/{cashiertorture,geth,stripemock}
its_tests tools/cashiertorture '*'

suite terraform 120 terraform
its_tests terraform/e2e '*'

suite interop 45 tools/internal/interop tools/interop settlement/{gateway,tunnel,internal/mux} driver/relay
its_tests tools/internal/interop '*'

suite demo 60 cli/{demo,devcluster,outside}
its_stories TestDemoPrintsTheREADMETranscript TestDemoOfManyShortTasksUnderLoad TestDemoWithoutContainers TestCrashedDemoLeavesNothing \
	TestInterruptedDemoSaysSo TestPreflight TestDevGetsItsUsualPortsAfterAKill TestManualCommands

suite installation 60 tools/nfpm driver/doctor Makefile
its_stories TestPackage TestPackageFindsPluginDir TestUnit TestPackageRespectsTheUnitsState TestServerPackage TestInstalledPrograms \
	TestNoticesNameNomadsOtherLicences

suite tasks 60 driver/{container,hostd,image,oci,plugin,shim}
its_stories TestNomadCommands TestNoFunds TestFundsRunOut TestBadConfigBlock TestTooDear TestNomadsExampleJob TestDockerJob TestExecTTY \
	TestExecConformsInAnImage TestCPUIsBilled TestImage TestLaunchedProgramSeesNoInterfaces TestTasksLeakNothing TestRestartPolicy TestAllocRestart \
	TestVolumes TestArtifactsTemplatesAndEnvironment TestLogsAreOutOfReach TestKillSignalAndTimeout TestCoresPriceAndNoLogs TestTaskCommands TestDiskLimit

suite hosts 60 driver/{gpu,hostd,internal,owner,session,spool} settlement/internal/{examiner,hostfront} settlement/leader/{enforce,evict}
its_stories TestSilentHostIsReplaced TestPurgedHostReturns TestGPUsAreMeasured TestGPUOnARealAgent TestHostCannotInventWork TestNodeAttributes \
	TestBadJobsFailBeforeTheirTasksStart TestArtifactsCannotReachTheHost TestHostMovesToTheLink TestOwnerPauses \
	TestU9_HungHostIsPaidToItsLastCheckpoint TestDisconnectedClient

suite networks 60 driver/{container,internal/cni,netwatch,relay,tasknet} settlement/{gateway,tunnel}
its_stories TestHostNetwork TestNoNetwork TestBridgeNetwork TestBridgeFence TestGroupsMeet TestPrivateNames TestCLIAndHostdUseTheProxy TestDemoGateway

suite front 60 settlement/{dashboard,nomad,server} settlement/internal/{admission,front,signup,tenants}
its_stories TestFrontDoor TestUpgradeToTheFrontDoor TestCurrentNomadCLI TestCurrentNomadBehindTheFront TestThreeServersWithTokens TestSignUp \
	TestDashboardTour TestCustomersDay

suite market 60 settlement/internal/{hostfront,market,nomadstate}
its_stories TestMarket TestPlacementByCost TestBenchRegion

suite apps 60 cli/{app,internal/apps} internal/appcontrol settlement/{gateway,leader/capacity,leader/failover}
its_stories TestCronJobsSecretsAndSleepingApps TestAppWithVolumes TestPageSurvivesItsHost TestPoolFollowsItsUsers TestServicesInDailyLife \
	TestDaemonsEndDuringADeployment TestPoolThroughPlannedWork TestRedisOutlivesItsHost

suite runs 60 cli/batch driver/batchinit internal/{bucket,runjudge,volume} settlement/internal/{runs,volumes}
its_stories TestArrayRunsOnASmallBudget TestAnAttachedRunsFilesComeThroughTheRegion TestRunACommand TestR4_ARunWaitsForItsVolume \
	TestRunSaysWhatStoppedIt TestRunCarriesEveryByte TestRunInABridgeNetwork TestRunOnADrainedHost TestRunByItsName TestBenchSSH \
	TestVolumesOutliveRuns TestVolumesSurviveMoves TestBenchVolumes TestBenchBucket

suite maps 60 cli/internal/mapper
its_stories TestMapEnds TestBenchMap TestCheckedMap

suite python 60 cli/python jobs/python
its_stories TestTrainThenServe TestSpawnAndDeploy TestPython

suite models 60 cli/e2e/testdata/tinymodel.py jobs/model.nomad.hcl internal/model driver/image/model.go
its_stories TestLlamaCpp TestModelServing TestDemoModel TestBenchModel

members=(driver/internal/pgmember driver/joule-postgres internal/pgrules internal/dbstatus jobs/postgres.nomad.hcl cli/demo/database)

suite database-torture 60 "${members[@]}"
its_stories TestDatabaseTorture

suite database-failovers 60 "${members[@]}" cli/demo/measure/database.go
its_stories TestDemoDatabase TestPostgresStandbyTooFarBehind

suite database-upgrades 60 "${members[@]}" cli/internal/postgres
its_stories TestDatabaseUpgrades

suite database-commands 60 "${members[@]}" cli/internal/postgres cli/internal/apps/db{,change,data}.go cli/e2e/dbdaily_test.go
its_stories TestDatabaseKeepsItsData TestApplicationForAYear

suite location 60 {cli,settlement}/{*,internal/*}/location.go cli/internal/*/*near.go settlement/gateway/distance.go \
	settlement/internal/locator settlement/tunnel internal/geo driver/hostd/locate.go driver/relay
its_stories TestWorld
