# Targets for those who work on Joule itself; `make help-dev` lists them. The Makefile includes this file.

# $(call need,PROGRAMS,PACKAGES) installs the Debian packages if one of the programs is missing.
# Without root or apt-get it says what to install, and fails.
need = (PATH=$$PATH:/usr/sbin; if type -P $(1) >/dev/null; then :; \
	elif [ "$$(id -u)" = 0 ] && type -P apt-get >/dev/null; then echo "installing Debian's $(2)"; \
		apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends $(2); \
	else echo "make $@ needs more programs. As root: apt-get install $(2)" >&2; exit 1; fi)

# $(need_node) installs Node.js from conda-forge, unless PATH has version 26 or later. Debian 12 has 18.
need_node = version=$$(node --version 2>/dev/null || true); \
	if ! type -P npm >/dev/null || ! printf 'v26\n%s\n' "$$version" | sort -VC; then tools/cached.sh conda node 'nodejs=26'; fi
# $(with_node) comes before the commands that run Node.js.
with_node = export PATH=$(CURDIR)/build/node/bin:$$PATH;

# More tests

# $(call chosen,PACKAGES) keeps the packages at or below the directories that ONLY lists, except for those that EXCEPT lists.
chosen = $(filter-out $(call trees,$(EXCEPT)),$(if $(ONLY),$(filter $(call trees,$(ONLY)),$(1)),$(1)))

# $(call files_with,PATTERN) lists the Go files that match a pattern, which may span lines.
files_with = $(shell grep -rlPz --include='*.go' --exclude-dir=testdata --exclude-dir=e2e '$(1)' cli driver internal jobs keepalive raftstore settlement tools)
# $(call tests_of,FILES) lists the tests in the test files, and all tests of the other files' packages.
tests_of = $(shell grep -ohP '^func \KTest\w+' $(filter %_test.go,$(1)) $(wildcard $(addsuffix *_test.go,$(dir $(filter-out %_test.go,$(1))))))
# These files ask which user runs them, so their tests count once for each kind of user.
PRIVILEGE_FILES = $(call files_with,Gete?uid|tools/testneeds")
# This matches a test that -short makes smaller, without skipping it.
shrinks := testing\.Short\(\)(?! \{\s+t\.Skip)
# With TESTED=FILE, the results of root's `make test`, a test that passed there runs again only if it is random or one of these.
REPEATED_TESTS = $(call tests_of,$(call files_with,$(shrinks)))
# The results have no tests of the packages in LATER, so all of those run.
LATER_TESTS = $(shell grep -rohP --include='*_test.go' '^func \K(Test|Fuzz|Example)\w*' $(LATER) | paste -sd '|')

.PHONY: test-packages
test-packages: build tools $(TOOLS)/gotest $(TOOLS)/litewitness $(TOOLS)/runsc cdi-hooks build/seaweedfs/bin/weed ## run every package's tests, the slow ones too (ONLY=DIRS, EXCEPT=DIRS)
	@$(call compile_tests,$(call chosen,$(PACKAGES)))
	@$(if $(TESTED),remaining=$$($(TOOLS)/gotest remaining $(TESTED) $(REPEATED_TESTS));) \
		$(call test_packages,$(call chosen,$(PACKAGES)),$(PACKAGE_FLAGS) -count=1 $(if $(TESTED),-run "$$remaining|^($(LATER_TESTS))$$") $(ARGS),plain)

# The last release, whose programs and data must keep working.
RELEASED := ba43debf
RELEASED_PLUGIN := $(TOOLS)/nomad-driver-joule-$(RELEASED)

$(RELEASED_PLUGIN):
	@CGO_ENABLED=0 $(call cached) tools/at-commit.sh $(RELEASED) $(GO) build -o $(abspath $@) ./driver/nomad-driver-joule

# The timeout covers all stories together, so it must stay above the sum of their times in tools/suites.sh.
.PHONY: test-e2e
test-e2e: build tools $(TOOLS)/gotest build/axe.min.js $(RELEASED_PLUGIN) ## run the end-to-end tests, with small runs of the demos and benchmarks that need a cluster (SKIP='TestA|TestB', PEERS=false); needs root
	@# Tests read the source of all of Nomad, and their sandbox can't download it.
	@$(GO) list -C tools/nomad -tags= -deps github.com/hashicorp/nomad 2>&1 >/dev/null | $(PROGRESS)
	@$(GOTEST) ./cli/e2e -vet=off -timeout 100m -count=1 -skip '^($(SKIP))$$' $(ARGS) -args -peers=$(or $(PEERS),true) -plugin-before $(CURDIR)/$(RELEASED_PLUGIN)

.PHONY: test-long
test-long: build tools ## run the packages that use tools/longtest, with their long tests and sizes (OUTAGE=3m)
	JOULE_TEST_LONG=1 $(GO) test -v -count=1 -p 1 -timeout 60m \
		$$($(GO) list -f '{{.ImportPath}} {{.TestImports}} {{.XTestImports}}' ./... | awk '/ .*tools\/longtest/ { print $$1 }') $(ARGS)

PRIVILEGE_PACKAGES = $(filter $(addprefix %/,$(patsubst %/,%,$(dir $(PRIVILEGE_FILES)))),$(PACKAGES))

.PHONY: test-privileges
test-privileges: $(TOOLS)/gotest
	@tests=$$(echo $(call tests_of,$(PRIVILEGE_FILES)) | tr ' ' '|'); \
		$(call test_packages,$(PRIVILEGE_PACKAGES),$(PACKAGE_FLAGS) -count=1 -short -run "^($$tests)$$",plain)

.PHONY: test-unprivileged
test-unprivileged: build tools ## run the demo and the short tests that depend on privileges, as an ordinary user, and as root with a container's restrictions (WHO=user or WHO=container); needs root
	@for who in $(or $(WHO),user container); do \
		tools/unprivileged.sh $$who bash -ec 'make demo ARGS="-out $$TMPDIR/demo"; make test-privileges'; done

# NVIDIA's container hook, for the tests of GPU tasks: a current one, and one that reads the bundle.
.PHONY: cdi-hooks
cdi-hooks: $(TOOLS)/nvidia-cdi-hook-current $(TOOLS)/nvidia-cdi-hook-1.17

$(TOOLS)/nvidia-cdi-hook-%: tools/cdihook/%/go.mod tools/cdihook/%/go.sum
	@echo "building NVIDIA's container hook ($*)"
	@$(call go_tool,-ldflags '$(PROBE_LDFLAGS)' -o $(abspath $@) github.com/NVIDIA/nvidia-container-toolkit/cmd/nvidia-cdi-hook)

# The stock witness and its admin tool, for the tests of receipts.
$(TOOLS)/litewitness: tools/witness/go.mod tools/witness/go.sum
	@echo "building litewitness"
	@$(call go_tool,-o $(abspath $(@D))/ tool,$(@D)/witnessctl)

AXE_SHA256 := 4f9b0b180ddb9182920e95d5ae9cf1c4d55b71b9ceacf1d1cf42b06b13de7e34

build/axe.min.js:
	@$(need_node)
	$(with_node) mkdir -p build && cd build && npm pack --silent axe-core@4.14.2 && tar -xzOf axe-core-4.14.2.tgz package/axe.min.js >axe.new
	echo '$(AXE_SHA256)  build/axe.new' | sha256sum --check --quiet && mv build/axe.new $@

.PHONY: screenshots
screenshots: build tools build/axe.min.js ## tour the dashboard in Chromium, and keep pictures of every page in build/screenshots; needs root
	@$(call need,chromium,chromium)
	rm -rf build/screenshots && mkdir -p build/screenshots
	$(GO) test -v -count=1 -timeout 20m -run TestDashboardTour ./cli/e2e -args -screenshots $(CURDIR)/build/screenshots

ROOTS ?= build/roots

$(ROOTS)/%: tools/freshmachine/root.sh
	@$(call need,debootstrap,debootstrap)
	rm -rf $@
	$(call cached) $< $* $@
	@touch $@

# It has also downloaded the packages of docs/start/lab.md.
$(ROOTS)/lab: $(ROOTS)/bookworm
	rm -rf $@ $@.new && cp -a $< $@.new && cp /etc/{hosts,resolv.conf} $@.new/etc
	echo 'APT::Install-Recommends "false";' >$@.new/etc/apt/apt.conf
	chroot $@.new apt-get install -q -y --download-only docker-registry skopeo python3-venv
	cp $</etc/{hosts,resolv.conf} $@.new/etc && mv $@.new $@

$(ROOTS)/postgres.tar.gz:
	@$(call need,debootstrap,debootstrap)
	mkdir -p $(ROOTS) && tools/postgres-root.sh $@.new && mv $@.new $@

# The upgrade guide is tried from these releases. From 0.4, it takes the steps for 0.5 too.
OLD_RELEASES := $(addprefix $(ROOTS)/release-,0.4 0.6 0.7)
$(ROOTS)/release-0.4: COMMIT := bbded222
$(ROOTS)/release-0.6: COMMIT := 3b1ef1d0
$(ROOTS)/release-0.7: COMMIT := $(RELEASED)

# An earlier release's packages have the number that their own Makefile gives them, as on users' machines.
# GIT_DIR gives them a date.
$(OLD_RELEASES): MAKEOVERRIDES :=
$(OLD_RELEASES): $(TOOLS)/nfpm
	source=$$(mktemp -d) && trap 'rm -rf "$$source"' EXIT && git archive $(COMMIT) | tar -x -C "$$source" && \
		GIT_DIR=$$(git rev-parse --absolute-git-dir) env -u VERSION $(MAKE) -C "$$source" deb TOOLS=$(CURDIR)/$(TOOLS) -o $(CURDIR)/$(TOOLS)/nfpm && \
		mkdir -p $@ && mv "$$source"/build/*.deb $@

# Customers have newer nomad CLIs than the packaged Nomad. Only the tests that name this directory use it.
build/nomad-current/bin/nomad:
	@echo "installing a current Nomad from conda-forge: 30 s"
	@tools/cached.sh conda nomad-current 'nomad=1.11.3'

.PHONY: test-fresh
test-fresh: deb $(TOOLS)/nomad build/nomad-current/bin/nomad build/seaweedfs/bin/weed $(addprefix $(ROOTS)/,bookworm lab trixie postgres.tar.gz) $(OLD_RELEASES) ## install servers and hosts on bare Debian 12 and 13 under systemd; needs root and micromamba
	@$(call need,systemd-nspawn ip busybox pgrep python3,systemd-container iproute2 busybox-static procps python3)
	$(MAKE) pack-demo
	$(GO) test -v -count=1 -timeout 60m ./tools/freshmachine $(ARGS) -args -roots $(abspath $(ROOTS)) -version $(VERSION)

# Packages of the programs in BIN, and the machines to install them on.
.PHONY: test-debs
test-debs: build $(TOOLS)/nomad $(TOOLS)/gotest $(ROOTS)/bookworm
	@$(call need,systemd-nspawn ip,systemd-container iproute2)
	rm -rf $(RELEASE) && cp -r $(BIN) $(RELEASE) && cp $(TOOLS)/nomad $(RELEASE)
	$(MAKE) release-runc
	$(MAKE) pack-debs COMPRESSION=none

.PHONY: test-hostile
test-hostile: test-debs ## run hostile jobs on hosts that have joined, with the packaged Nomad and a current one; needs root and what test-full installs
	$(GOTEST) -count=1 -timeout 20m -run TestHostileJobs ./tools/freshmachine $(ARGS) -args -roots $(abspath $(ROOTS)) -version $(VERSION)

.PHONY: test-existing-nomad
test-existing-nomad: test-debs build/nomad-current/bin/nomad ## add Joule to a Nomad that runs jobs, as the manual says; needs root and what test-full installs
	$(GOTEST) -count=1 -timeout 20m -run TestExistingNomad ./tools/freshmachine $(ARGS) -args -roots $(abspath $(ROOTS)) -version $(VERSION)

.PHONY: test-bare
test-bare: ## run the README's two commands in a fresh clone, on a bare Debian 12 with Go, gcc and make (CACHES=1 lends it Go's caches); needs root
	@$(call need,debootstrap,debootstrap)
	GO='$(GO)' tools/freshmachine/newcomer.sh $(ROOTS)/newcomer

INTEROP := build/interop

$(INTEROP)/connectconformance: tools/interop/go.mod tools/interop/go.sum
	@echo "building the test suites of gRPC and Connect: once, 2 minutes"
	@CGO_ENABLED=0 $(call go_tool,-o $(abspath $(@D))/ tool,$(addprefix $(@D)/,referenceserver client server))

.PHONY: test-interop
test-interop: build $(TOOLS)/gotest $(INTEROP)/connectconformance ## run the test suites of gRPC and Connect through a gateway and a relay; needs root
	$(GOTEST) -count=1 -timeout 10m -run TestInterop ./tools/internal/interop -args -suites $(CURDIR)/$(INTEROP)

CASHIER := build/cashier

$(CASHIER)/geth: tools/geth/go.mod tools/geth/go.sum
$(CASHIER)/stripe-mock: tools/stripemock/go.mod tools/stripemock/go.sum
$(CASHIER)/geth $(CASHIER)/stripe-mock:
	@echo "building $(@F): once, up to 4 minutes"
	@CGO_ENABLED=0 $(call go_tool,-ldflags '-s -w' -o $(abspath $@) tool)

$(CASHIER)/multicall.hex: $(wildcard tools/cashiertorture/token/*)
	@$(need_node)
	$(with_node) mkdir -p $(@D) && cp $^ $(@D) && cd $(@D) && npm install --silent --ignore-scripts --no-audit && node build.js

.PHONY: test-cashier
test-cashier: build $(TOOLS)/gotest $(addprefix $(CASHIER)/,geth stripe-mock multicall.hex) ## kill a cashier at every step, beside stripe-mock and geth (PAYMENTS=40 in, and as many out)
	$(GOTEST) -v -count=1 -timeout 30m ./tools/cashiertorture $(ARGS) -args -tools $(CURDIR)/$(CASHIER) -payments $(or $(PAYMENTS),40)

.PHONY: test-terraform
test-terraform: build $(TOOLS)/gotest terraform-provider $(CLUSTER_TOOLS) $(patsubst $(CURDIR)/%,%,$(filter $(CURDIR)/%,$(TOFU))) ## apply the Terraform modules, examples and provider to real servers
	cd terraform/provider && $(GOTEST) -count=1 ./...
	PATH="$(dir $(TOFU)):$$PATH" $(GOTEST) ./terraform/... -count=1 -parallel 3 -timeout 10m $(ARGS)

.PHONY: check-terraform
check-terraform: $(TOOLS)/golangci-lint ## vet and lint the provider, which is a module of its own
	cd terraform/provider && $(GO) mod tidy -diff && $(GO) vet ./... && $(CURDIR)/$(TOOLS)/golangci-lint run ./...

# A Debian with systemd for qemu: its disk, kernel and initrd.
VM := build/vm
$(VM)/debian.ext4: tools/vm/disk.sh
	@$(call need,qemu-system-x86_64 mmdebstrap mke2fs,qemu-system-x86 mmdebstrap e2fsprogs debian-archive-keyring)
	$(call cached,$(VM)/vmlinuz $(VM)/initrd) $< $(VM)
	@touch $@

.PHONY: test-guest
test-guest: test-debs $(VM)/debian.ext4 ## have an emulated host with cgroups v2 join servers outside it; needs root and what test-full installs
	$(GOTEST) -count=1 -timeout 20m -run TestHostWithCgroupsV2 ./tools/freshmachine $(ARGS) -args -roots $(abspath $(ROOTS)) -version $(VERSION) -guest $(CURDIR)/$(VM)

.PHONY: test-v2 test-v1
test-v2: ## run the driver's tests in a Debian whose cgroups are v2 alone (qemu; up to 70 minutes where it emulates)
test-v1: ## the same with v1 alone
test-v2 test-v1: test-%: build tools $(VM)/debian.ext4
	$(GO) test -v -count=1 -timeout 90m -run TestMachine ./tools/vm -args -cgroups $* -disk $(CURDIR)/$(VM) $(ARGS)

# The packages below RACE_DIRS whose own code starts goroutines or synchronises them.
RACE_DIRS := driver/hostd settlement raftstore driver/container driver/plugin driver/relay driver/session driver/spool tools/sim
RACE_SOURCES = $(shell grep -rlE --include='*.go' --exclude='*_test.go' --exclude-dir=testdata '^\s*go |"sync(/atomic)?"' $(RACE_DIRS:%=./%))
RACE_PACKAGES = $(call with_tests,./settlement/internal/volumes ./driver/hostd ./settlement/server ./settlement/daemon $(sort $(dir $(RACE_SOURCES))))

# Tests with real containers are left to `make test-packages`: they take minutes, mostly in other processes.
# No more packages run at once than there are cores: starved Raft leaders lose their leases.
RACE_FLAGS := -race -vet=off -count=1 -short -skip '^Test(\w+_)?Real[A-Z]' -timeout 15m

.PHONY: race compile-race
race: export GORACE := atexit_sleep_ms=0
race: export JOULE_TEST_SLOW := 1
race: $(TOOLS)/gotest compile-race ## run the tests of what has goroutines under the race detector (ONLY=DIRS, EXCEPT=DIRS)
	@$(call test_packages,$(call chosen,$(RACE_PACKAGES)),$(RACE_FLAGS) $(ARGS),race)

compile-race:
	@$(call compile_tests,$(RACE_PACKAGES),-race)
	@$(call link_kept_tests,$(RACE_PACKAGES),race,-race)

.PHONY: runsc
runsc: $(TOOLS)/runsc ## build gVisor's runsc from the module proxy, for the tests of sandboxed tasks (3 minutes)

$(TOOLS)/runsc: tools/runsc/go.mod tools/runsc/go.sum
	@echo "building runsc"
	@CGO_ENABLED=0 $(call go_tool,-ldflags '-s -w' -o $(abspath $@) gvisor.dev/gvisor/runsc)

build/opentofu/bin/tofu:
	@echo "installing OpenTofu from conda-forge, because PATH has neither tofu nor terraform"
	tools/cached.sh conda opentofu 'opentofu=1.11.5'

# Simulations and injected faults

.PHONY: sim
sim: ## run simulated clusters on broken networks and disks (SIM_TIME=1m, at least SIM_RUNS=1; SIM_SEED=n SIM_TIME=0s replays one exactly)
	SIM_TIME=$(or $(SIM_TIME),1m) SIM_SEED=$(or $(SIM_SEED),$$RANDOM$$RANDOM) \
		$(GO) run ./tools/simreplay build/simreplay -v -count=1 -failfast -timeout 0 -run 'TestSimulation|TestTheSameSeed' ./tools/sim | grep -v -e '--- PASS: TestSimulation/' -e '=== RUN'

.PHONY: soak
soak: $(TOOLS)/gotest ## run three servers for a month of virtual time: build/soak/soak.csv (DAYS=31 TASKS=2, LENGTH=30m for short leases); from DAYS=70 on, one server with LEASES=10000 a day: soak.json
	$(GOTEST) -v -count=1 -cpu 1 -timeout 0 -run TestSoak ./tools/sim -args -soak $(CURDIR)/build/soak -days $(or $(DAYS),31) -tasks $(or $(TASKS),2) -length $(or $(LENGTH),0) -leases $(or $(LEASES),10000)

.PHONY: sim-failover
sim-failover: ## run pools of hosts in virtual time, on broken networks (HOSTS=10000 MINUTES=1 takes minutes, HOSTS=18 MINUTES=60 half of one; SEEDS=1, SEED=n for one again)
	SIM_HOSTS=$(or $(HOSTS),10000) SIM_MINUTES=$(or $(MINUTES),1) SIM_SEEDS=$(or $(SEEDS),1) SIM_SEED=$(SEED) \
		$(GO) test -v -count=1 -timeout 0 -run TestS1 ./settlement/leader/failover

.PHONY: sim-runs
sim-runs: ## simulate runs whose hosts, servers and bucket fail (RUNS=2000, from the seed JOULE_TEST_SEED on)
	$(GO) test -short -count=1 -timeout 0 -run TestSimulatedRuns ./settlement/internal/volumes -runs $(or $(RUNS),2000)

.PHONY: sim-capacity
sim-capacity: ## simulate a day of many pools that follow their users (POOLS=10000)
	$(GO) test -v -count=1 -timeout 0 -run TestADay ./settlement/leader/capacity -pools $(or $(POOLS),10000)

.PHONY: torture
torture: ## break three real servers under load (ROUNDS=200, TORTURE_SEED=n); needs root
	ROUNDS=$(or $(ROUNDS),200) TORTURE_SEED=$(or $(TORTURE_SEED),$$RANDOM$$RANDOM) $(GO) test -v -count=1 -timeout 0 -run TestTorture ./tools/servertorture

.PHONY: torture-failover
torture-failover: build tools ## break hosts, networks and servers under pools of tasks (N=1000, SEED=n, DATABASE=1); needs root
	$(GO) test -v -count=1 -timeout 0 -run TestTortureFailover ./cli/e2e \
		-args -faults $(or $(N),1000) -faults-seed $(or $(SEED),0) $(if $(DATABASE),-faults-database) -faults-out $(CURDIR)/build/torture-failover

.PHONY: mutants
mutants: export GOGC ?= 400
mutants: tools ## plant faults in the code one by one; each must be noticed by a test (ARGS="-run regexp"); needs root
	$(GO) run ./tools/mutants $(ARGS)

.PHONY: fuzz
fuzz: ## fuzz every target for a while (FUZZ_TIME=30s)
	@for pkg in $$(grep -rl --include='*_test.go' '^func Fuzz' cli driver keepalive raftstore settlement tools | xargs -n1 dirname | sort -u); do \
		for target in $$(grep -hoP '^func \KFuzz\w+' $$pkg/*_test.go); do \
			echo "$$pkg $$target"; \
			$(GO) test -run '^$$' -fuzz "^$$target$$" -fuzztime $(or $(FUZZ_TIME),30s) ./$$pkg || exit 1; \
		done; \
	done

.PHONY: model
model: ## check the models of terms and failover: 4 minutes (ARGS=quick: half a minute)
	@$(call need,spin,spin)
	settlement/leader/failover/model/check.sh $(ARGS)

# Measurements

.PHONY: demo-failover
demo-failover: build $(CLUSTER_TOOLS) ## let a service's hosts fall silent, its tasks end and its stub cards die, again and again: build/demo/failover.json, build/demo-cards.json (FAILOVERS=50)
	bin/joule demo $(DEMO_PROGRAMS) -failovers $(or $(FAILOVERS),50)
	$(GO) test -v -count=1 -timeout 30m -run TestDemoCards ./cli/e2e -args -card-losses 20 -probe-faults 100 -card-limit 2s -figures $(CURDIR)/build/demo-cards.json

.PHONY: demo-wan
demo-wan: build $(CLUSTER_TOOLS) $(TOOLS)/gotest ## run pools over lines with 150 ms round trip and 1 % loss, then cut hosts off: build/demo/wan.json (TIME=30m, ARGS="-servers-apart 300ms")
	@$(call need,ip,iproute2)
	CGO_ENABLED=0 $(GO) build -o bin/ ./tools/wandemo
	$(TOOLS)/gotest isolate bin/wandemo -joule bin/joule $(DEMO_PROGRAMS) -time $(or $(TIME),30m) $(ARGS)

.PHONY: demo-world
demo-world: build $(CLUSTER_TOOLS) ## run a database and an app on three continents, under jitter, and cut a gateway's power: build/demo-world.json (TIME=10m)
	@$(call need,ip,iproute2)
	$(GO) test -v -count=1 -timeout 60m -run '^TestWorld$$' ./cli/e2e -args -world-jitter $(or $(TIME),10m) -figures $(CURDIR)/build/demo-world.json

.PHONY: demo-gateway
demo-gateway: build $(CLUSTER_TOOLS) ## have users come through a gateway while hosts are lost: build/demo/gateway.json (TIME=60s)
	@$(call need,nginx,nginx-light)
	bin/joule demo $(DEMO_PROGRAMS) -gateway $(or $(TIME),60s)

.PHONY: demo-deploy
demo-deploy: build $(CLUSTER_TOOLS) ## deploy good and bad versions of a service in use, beside Nomad with HAProxy: build/demo/deploy.json (DEPLOYS=10)
	@$(call need,haproxy,haproxy)
	bin/joule demo $(DEMO_PROGRAMS) -deploys $(or $(DEPLOYS),10)

.PHONY: demo-model
demo-model: build tools ## serve a model from a mock hub: with a key, from zero, streaming, through a lost host, and its bill (MIB=1024); needs root
	@$(call need,busybox,busybox-static)
	$(GO) test -v -count=1 -timeout 20m -run TestDemoModel ./cli/e2e -args -demo-model $(or $(MIB),1024)

.PHONY: demo-capacity
demo-capacity: build $(CLUSTER_TOOLS) ## make a service's users ten times as many, fewer, and none: build/demo/capacity.json and capacity.svg
	bin/joule demo $(DEMO_PROGRAMS) -capacity

PG15 := /usr/lib/postgresql/15/bin/postgres

.PHONY: demo-database
demo-database: build $(CLUSTER_TOOLS) ## kill, cut off and drain PostgreSQL's hosts under pgbench: build/demo/database.json (FAULTS=20)
	@compgen -G '/usr/lib/postgresql/*/bin/postgres' >/dev/null || $(call need,$(PG15),postgresql)
	bin/joule demo $(DEMO_PROGRAMS) -database $(or $(FAULTS),20)

.PHONY: bench
bench: ## measure how many usage records three servers settle: build/bench.json (ARGS="-quick", "-seals")
	CGO_ENABLED=0 $(GO) build -o bin/ ./tools/bench/joule-bench
	bin/joule-bench $(ARGS)

.PHONY: bench-market
bench-market: build tools ## place jobs on 100 and 1,000 simulated hosts, beside plain Nomad: build/bench-market.json
	$(GO) test -v -count=1 -timeout 30m -run TestPlacementByCost ./cli/e2e -args -market-hosts 100,1000 -market-rounds 15 -figures $(CURDIR)/build/bench-market.json

.PHONY: bench-region
bench-region: build tools ## run jobs on 1,000, 4,500 and 10,000 simulated hosts, with real Nomad and settlement servers: build/bench-region.json (ARGS="-region-hosts 100")
	$(GO) test -v -count=1 -timeout 60m -run TestBenchRegion ./cli/e2e -args -region-hosts 1000,4500,10000 -region-heartbeat 4s -region-jobs 500 -figures $(CURDIR)/build/bench-region.json $(ARGS)

.PHONY: bench-map
bench-map: build tools ## map 100,000 inputs while hosts are killed, beside a parameterized Nomad job; the cost of checks and of unequal hosts: build/bench-map*.json (ARGS="-map-inputs 20000"); needs root
	@$(call need,busybox,busybox-static)
	$(GO) test -v -count=1 -timeout 60m -run TestBenchMap ./cli/e2e -args -map-inputs 100000 -map-takes 0 -map-kills 2 -map-dispatches 100 -figures $(CURDIR)/build/bench-map.json $(ARGS)
	$(GO) test -v -count=1 -timeout 60m -run TestCheckedMap ./cli/e2e -args -checked-inputs 20000 -priced-inputs 4000 -figures $(CURDIR)/build/bench-map-cost.json $(ARGS)

# The tests of signatures rely on this version's faults to show that the guards work.
build/seaweedfs/bin/weed:
	tools/cached.sh conda seaweedfs 'seaweedfs=4.18'

.PHONY: test-seaweedfs
test-seaweedfs: build tools build/seaweedfs/bin/weed ## run a job with 1 GiB in SeaweedFS while its hosts lose power; needs root and micromamba
	@$(call need,busybox,busybox-static)
	$(GO) test -v -count=1 -timeout 30m -run TestDetachedRunOutlivesItsHosts ./cli/e2e -args -weed $(CURDIR)/build/seaweedfs/bin/weed -bucket-mib 1024 $(ARGS)

.PHONY: bench-bucket
bench-bucket: build tools build/seaweedfs/bin/weed ## copy files from and to SeaweedFS, beside rclone: build/bench-bucket.json (ARGS="-bucket-mib 256"); needs root and micromamba
	@$(call need,busybox,busybox-static)
	@$(call need,rclone,rclone)
	$(GO) test -v -count=1 -timeout 30m -run TestBenchBucket ./cli/e2e -args -weed $(CURDIR)/build/seaweedfs/bin/weed -bucket-mib 1024 -bucket-files 4000 -figures $(CURDIR)/build/bench-bucket.json $(ARGS)

# Servers of 0.6 need conditional writes, which Garage lacks.
WITH_SERVERS_OF_06 := TestAWriteWhoseAnswerIsLost|TestV1_AnUpgradeKeeps|TestV1_VolumesNeedNoConditionalWrites

.PHONY: test-stores
test-stores: ON_STORE = $(GO) test -count=1 -timeout 30m -skip Simulated ./settlement/internal/volumes -args -store-in-virtual-time
test-stores: build/seaweedfs/bin/weed ## run the tests of volumes on SeaweedFS, MinIO and Garage; needs micromamba
	tools/cached.sh conda stores minio-server garage
	$(ON_STORE)
	$(ON_STORE) -store $(CURDIR)/build/stores/bin/minio
	$(ON_STORE) -store $(CURDIR)/build/stores/bin/garage -test.skip 'Simulated|$(WITH_SERVERS_OF_06)'

build/restic/bin/restic:
	tools/cached.sh conda restic 'restic=0.18'

.PHONY: bench-volumes
bench-volumes: build tools build/seaweedfs/bin/weed build/restic/bin/restic ## test volumes in SeaweedFS at full size, and time them beside restic and rclone: build/bench-volumes.json; needs root and micromamba
	@$(call need,busybox rclone sqlite3,busybox-static rclone sqlite3)
	JOULE_TEST_LONG=1 $(GO) test -v -count=1 -timeout 30m ./settlement/internal/volumes -args -weed $(CURDIR)/build/seaweedfs/bin/weed
	$(GO) test -v -run - -bench BesideRestic -benchtime 1x ./settlement/internal/volumes -args -restic $(CURDIR)/build/restic/bin/restic
	$(GO) test -run - -bench OneByte -benchtime 6x ./driver/batchinit
	$(GO) test -v -count=1 -timeout 30m -run TestBenchVolumes ./cli/e2e -args -weed $(CURDIR)/build/seaweedfs/bin/weed -bucket-mib 1024 -bucket-files 5000 -figures $(CURDIR)/build/bench-volumes.json $(ARGS)

.PHONY: bench-ssh
bench-ssh: build tools ## copy a file with scp to and from a run, beside plain OpenSSH; needs root
	@$(call need,sshd busybox,openssh-server busybox-static)
	$(GO) test -v -count=1 -timeout 15m -run TestBenchSSH ./cli/e2e -args -ssh-mib 512 $(ARGS)

.PHONY: bench-python
bench-python: build tools ## compare the Python library's map with joule map, and time .remote(), also after an edit and through a power cut; needs root
	$(GO) test -v -count=1 -timeout 20m -parallel 1 -run 'TestPython$$|TestTrainThenServe' ./cli/e2e -args -python-bench $(ARGS)
	build/python/bin/python -B cli/python/tests/beside_cloudpickle.py

.PHONY: bench-model
bench-model: build tools ## measure a model's disk use, and starts with it cached: build/bench-model.json (ARGS="-model-mib 256"); needs root
	@$(call need,busybox,busybox-static)
	$(GO) test -v -count=1 -timeout 20m -run TestBenchModel ./cli/e2e -args -model-mib 2048 -model-starts 11 -figures $(CURDIR)/build/bench-model.json $(ARGS)

.PHONY: bench-starts
bench-starts: $(TOOLS)/gotest ## compare the timestamps of starts with the kernel's trace, under load (STARTS=100000); needs root
	$(GOTEST) -v ./driver/procevent -run '^$$' -bench StartStampsUnderLoad -benchtime $(or $(STARTS),100000)x -timeout 30m

# Static checks and generated code

$(TOOLS)/govulncheck: tools/vuln/go.mod tools/vuln/go.sum
	@$(call go_tool,-o $(abspath $@) tool)

# The database of advisories comes as a Go module, so this works wherever Go finds its modules.
VULN_DB ?= file://$(shell cd / && $(GO) mod download golang.org/x/vulndb@latest && $(GO) list -m -f '{{.Dir}}' golang.org/x/vulndb@latest)/data/osv

.PHONY: vuln
vuln: release-programs $(TOOLS)/govulncheck ## check the packages' programs for published advisories; those of Nomad 1.6.2 are only listed
	db=$(VULN_DB); $(TOOLS)/govulncheck -db $$db -mode binary $(RELEASE)/nomad | grep -E '^Vulnerability|Found in|Fixed in' || true; \
		for p in joule joule-shim joule-postgres joule-gpu-probe plugins/nomad-driver-joule runc; do echo $$p; $(TOOLS)/govulncheck -db $$db -mode binary $(RELEASE)/$$p; done

.PHONY: check-platforms
check-platforms: ## compile the joule command for macOS and Windows
	for os in darwin windows; do CGO_ENABLED=0 GOOS=$$os $(GO) build -o /dev/null ./cli/joule; done

$(TOOLS)/apidiff: tools/apidiff/go.mod tools/apidiff/go.sum
	@$(call go_tool,-o $(abspath $@) tool)

RELEASED_API := build/api-$(RELEASED)

$(RELEASED_API): $(TOOLS)/apidiff
	@$(call cached) tools/at-commit.sh $(RELEASED) $(abspath $<) -m -w $(abspath $@) $$($(GO) list -m)
	@touch $@

.PHONY: apidiff
apidiff: $(RELEASED_API) ## check that the exported Go identifiers of the last release still work
	tools/apidiff/check.sh $(TOOLS)/apidiff $(RELEASED_API)

.PHONY: check-python
check-python: ## ruff, mypy and the library's promised names, with the environment of tools/install-test-needs.sh
	cd cli/python && export PATH=$(CURDIR)/build/python/bin:$$PATH RUFF_NO_CACHE=true && files='. ../../tools/wheel.py ../../jobs/python' && \
		ruff check --config pyproject.toml $$files && ruff format --check --config pyproject.toml $$files && \
		mypy --cache-dir $(or $(TOOL_CACHE),$(CURDIR)/build)/mypy $$files && \
		PROMISED='$(abspath $(wildcard ../shared/compat/python.txt))' python -m pytest -q -p no:cacheprovider --basetemp=$(CURDIR)/build/pytest tests/test_released.py && \
		MYPY_CACHE_DIR=$(or $(TOOL_CACHE),$(CURDIR)/build)/mypy/manual python tests/check_manual.py

.PHONY: fmt-check
fmt-check:
	@out=$$(gofmt -l $$(git ls-files '*.go')); if [ -n "$$out" ]; then echo "not formatted (make fmt): $$out"; exit 1; fi

# The cgo check opens source files by the paths in the build cache. With -trimpath those may be another checkout's.
.PHONY: vet
vet: ## go vet
	$(GO) vet -cgocall=false ./...
	$(GO) vet -cgocall -trimpath=false ./driver/gpu/probe

GENERATORS := connectrpc.com/connect/cmd/protoc-gen-connect-go google.golang.org/protobuf/cmd/protoc-gen-go google.golang.org/grpc/cmd/protoc-gen-go-grpc

$(TOOLS)/buf: tools/buf/go.mod tools/buf/go.sum
	@echo "building buf and its generators"
	@$(call go_tool,-o $(abspath $(@D))/ github.com/bufbuild/buf/cmd/buf $(GENERATORS),$(addprefix $(@D)/,$(notdir $(GENERATORS))))

.PHONY: generate
generate: export PATH := $(CURDIR)/$(TOOLS):$(PATH)
generate: $(TOOLS)/buf ## generate the Go code of the API and of Nomad's plugin protocol
	cd settlement/api && buf lint && buf generate
	cd driver/nomadplugin && buf generate

.PHONY: check-generate
check-generate: generate
	@git diff --exit-code -- settlement/api driver/nomadplugin || { echo "generated code is not up to date: make generate"; exit 1; }
