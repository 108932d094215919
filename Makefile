# Joule: `make demo` runs the main job, `make test` passes the tests.

SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
.DELETE_ON_ERROR:

GO ?= go
GOFLAGS_BUILD := -trimpath
BIN ?= bin
VERSION ?= 0.1.0
LDFLAGS := -X github.com/joulecloud/joule/driver/release.number=$(VERSION)
# NVIDIA's symbols are resolved when its library is loaded, never at the start.
PROBE_LDFLAGS := -extldflags=-Wl,-z,lazy
# NVIDIA's header says of many functions that they are deprecated.
export CGO_CFLAGS := -O2 -g -Wno-deprecated-declarations
TOOLS := build/bin
# Nomad (from 1.6 on) and runc from PATH where they are, else those that `make tools` builds.
NOMAD := $(shell v=$$(nomad version 2>/dev/null | sed -n 's/^Nomad v//p' || true); \
	if [ -n "$$v" ] && printf '1.6\n%s\n' "$$v" | sort -VC; then command -v nomad; else echo $(CURDIR)/$(TOOLS)/nomad; fi)
RUNC := $(shell command -v runc 2>/dev/null || echo $(CURDIR)/$(TOOLS)/runc)
RUNC_TAGS := $(shell pkg-config --exists libseccomp 2>/dev/null && echo -tags seccomp)
TOFU := $(shell command -v tofu || command -v terraform || echo $(CURDIR)/$(TOOLS)/tofu)
# What has to be built of them.
CLUSTER_TOOLS := $(filter $(CURDIR)/%,$(NOMAD) $(RUNC))
CLUSTER_TOOLS := $(CLUSTER_TOOLS:$(CURDIR)/%=%)
DEMO_PROGRAMS := -nomad $(NOMAD) -runc $(RUNC)

# Packages whose tests start whole clusters of real processes.
E2E := ./cli/e2e/...
# Counts modules and packages while a long build runs; errors are printed as they are.
PROGRESS := (d=0 n=0; while IFS= read -r line; do case $$line in \
	"go: downloading "*) if (( ++d % 100 == 0 )); then echo "  $$d modules downloaded"; fi;; \
	*[!A-Za-z0-9._/~@+-]*) echo "$$line";; \
	*) if (( ++n % 200 == 0 )); then echo "  $$n packages compiled"; fi;; esac; done)

.PHONY: help
help: ## show this list
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  %-16s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

.PHONY: build
build: ## build our binaries (BIN=bin VERSION=0.1.0)
	CGO_ENABLED=0 $(GO) build $(GOFLAGS_BUILD) -ldflags '$(LDFLAGS)' -o $(BIN)/ ./cli/joule ./driver/joule-shim
	CGO_ENABLED=0 $(GO) build $(GOFLAGS_BUILD) -ldflags '$(LDFLAGS)' -o $(BIN)/plugins/ ./driver/nomad-driver-joule
	@if command -v "$$($(GO) env CC)" >/dev/null; then \
		CGO_ENABLED=1 $(GO) build $(GOFLAGS_BUILD) -ldflags '$(PROBE_LDFLAGS)' -o $(BIN)/ ./driver/joule-gpu-probe; \
	else echo "no C compiler: joule-gpu-probe is not built, and GPUs are not metered"; fi

.PHONY: tools
tools: $(CLUSTER_TOOLS) $(TOOLS)/nfpm ## build nfpm, and Nomad and runc where PATH has none, from the module proxy

$(TOOLS)/nomad: tools/nomad/go.mod tools/nomad/go.sum
	@echo "building Nomad v1.6.2, for PATH has none: once, 3 to 10 minutes"
	cd tools/nomad && $(GO) build -v $(GOFLAGS_BUILD) -o ../../$@ github.com/hashicorp/nomad 2>&1 | $(PROGRESS)
	@touch $@

$(TOOLS)/runc: tools/runc/go.mod tools/runc/go.sum
	@echo "building runc $(if $(RUNC_TAGS),with,without) seccomp$(if $(RUNC_TAGS),, (it takes libseccomp-dev and pkg-config))"
	cd tools/runc && $(GO) build -v $(GOFLAGS_BUILD) $(RUNC_TAGS) -o ../../$@ github.com/opencontainers/runc 2>&1 | $(PROGRESS)
	@touch $@

.PHONY: runsc
runsc: $(TOOLS)/runsc ## build gVisor's runsc from the module proxy, for the tests of sandboxed tasks (3 minutes)

$(TOOLS)/runsc: tools/runsc/go.mod tools/runsc/go.sum
	@echo "building runsc"
	cd tools/runsc && CGO_ENABLED=0 $(GO) build -v $(GOFLAGS_BUILD) -ldflags '-s -w' -o ../../$@ gvisor.dev/gvisor/runsc 2>&1 | $(PROGRESS)
	@touch $@

$(TOOLS)/nfpm: tools/nfpm/go.mod tools/nfpm/go.sum tools/nfpm/main.go
	@echo "building nfpm"
	cd tools/nfpm && $(GO) build -v $(GOFLAGS_BUILD) -o ../../$@ . 2>&1 | $(PROGRESS)
	@touch $@

$(TOOLS)/tofu: tools/tofu/go.mod tools/tofu/go.sum
	@echo "building OpenTofu, for PATH has neither tofu nor terraform: once, 4 minutes"
	cd tools/tofu && CGO_ENABLED=0 $(GO) build -v $(GOFLAGS_BUILD) -o ../../$@ github.com/opentofu/opentofu/cmd/tofu 2>&1 | $(PROGRESS)
	@touch $@

PREFIX ?= /usr/local

.PHONY: install
install: build ## install our binaries (PREFIX=/usr/local)
	install -d $(DESTDIR)$(PREFIX)/bin
	for p in joule joule-shim joule-gpu-probe plugins/nomad-driver-joule; do \
		if [ -e $(BIN)/$$p ]; then install $(BIN)/$$p $(DESTDIR)$(PREFIX)/bin/; fi; done

.PHONY: deb
deb: build $(TOOLS)/nfpm ## make the Debian package of a supplier's host (VERSION=0.1.0)
	SOURCE_DATE_EPOCH=$$(git log -1 --format=%ct) VERSION=$(VERSION) ARCH=$$($(GO) env GOARCH) BIN=$(BIN) \
		$(TOOLS)/nfpm -config tools/nfpm/nfpm.yaml -target build/joule_$(VERSION)_$$($(GO) env GOARCH).deb

GPU_KIT := build/gpu-kit
# Its C programs run on Linuxes that are years older than this one.
OLD_GLIBC := $(CURDIR)/driver/gpukit/oldglibc
OLD_GLIBC_CFLAGS := -O2 -include $(OLD_GLIBC)/symbols.h
OLD_GLIBC_LDFLAGS := -Wl,--wrap=__libc_start_main $(CURDIR)/$(GPU_KIT)/start.o -Wl,--no-as-needed -l:libdl.so.2 -l:libpthread.so.0

.PHONY: gpu-kit
gpu-kit: ## make a folder that compares GPU metering with nvidia-smi on any Linux with NVIDIA's driver
	rm -rf $(GPU_KIT) $(GPU_KIT).tar.gz && mkdir -p $(GPU_KIT)
	CGO_ENABLED=0 $(GO) build $(GOFLAGS_BUILD) -ldflags '$(LDFLAGS) -s -w' -o $(GPU_KIT)/ ./driver/joule-gpu-kit
	$$($(GO) env CC) -O2 -Wall -c -o $(GPU_KIT)/start.o $(OLD_GLIBC)/start.c
	CGO_ENABLED=1 CGO_CFLAGS='$(CGO_CFLAGS) $(OLD_GLIBC_CFLAGS)' $(GO) build $(GOFLAGS_BUILD) -tags netgo,osusergo \
		-ldflags '-s -w -extldflags "-Wl,-z,lazy $(OLD_GLIBC_LDFLAGS)"' -o $(GPU_KIT)/ ./driver/joule-gpu-probe
	$$($(GO) env CC) $(OLD_GLIBC_CFLAGS) -Wall -s -o $(GPU_KIT)/joule-gpu-load driver/gpukit/load/joule-gpu-load.c $(OLD_GLIBC_LDFLAGS)
	rm $(GPU_KIT)/start.o && cp driver/gpukit/files/* $(GPU_KIT)/ && $(GO) env GOARCH >$(GPU_KIT)/ARCH
	tar -C $(dir $(GPU_KIT)) --owner=0 --group=0 -czf $(GPU_KIT).tar.gz $(notdir $(GPU_KIT))
	@echo "on a machine with a GPU: tar -xzf $(notdir $(GPU_KIT)).tar.gz && gpu-kit/run.sh"

.PHONY: demo
demo: build $(CLUSTER_TOOLS) ## run the main job end to end (ARGS="-crowd 0.137s -datacenter 1.003s -repeat 20 -load")
	bin/joule demo $(DEMO_PROGRAMS) $(ARGS)

.PHONY: demo-failover
demo-failover: build $(CLUSTER_TOOLS) ## let a service's hosts fall silent and its tasks end, again and again: build/demo/failover.json (FAILOVERS=50)
	bin/joule demo $(DEMO_PROGRAMS) -failovers $(or $(FAILOVERS),50)

.PHONY: demo-gateway
demo-gateway: build $(CLUSTER_TOOLS) $(if $(wildcard /usr/sbin/nginx),,demo-nginx) ## have users come through a gateway while hosts are lost: build/demo/gateway.json (TIME=60s)
	bin/joule demo $(DEMO_PROGRAMS) -gateway $(or $(TIME),60s)

.PHONY: demo-deploy
demo-deploy: build $(CLUSTER_TOOLS) $(if $(wildcard /usr/sbin/haproxy),,bench-proxies) ## deploy good and bad versions of a service in use, beside Nomad with HAProxy: build/demo/deploy.json (DEPLOYS=10)
	bin/joule demo $(DEMO_PROGRAMS) -deploys $(or $(DEPLOYS),10)

.PHONY: demo-capacity
demo-capacity: build $(CLUSTER_TOOLS) ## make a service's users ten times as many, fewer, and none: build/demo/capacity.json and capacity.svg
	bin/joule demo $(DEMO_PROGRAMS) -capacity

.PHONY: demo-nginx
demo-nginx:
	@if [ "$$(id -u)" = 0 ] && command -v apt-get >/dev/null; then \
		echo "nginx is not installed: installing Debian's package"; \
		apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends nginx-light; \
	else echo "nginx is not installed. As root: apt-get install nginx-light" >&2; exit 1; fi

.PHONY: dev
dev: build $(CLUSTER_TOOLS) ## keep a whole cluster running until Ctrl-C
	bin/joule dev $(DEMO_PROGRAMS) $(ARGS)

.PHONY: test
test: build tools ## run every test: unit, property, golden, end to end
	$(GO) test -timeout 10m $$($(GO) list ./... | grep -v -e /cli/e2e -e /terraform/e2e)
	$(GO) test -timeout 40m -count=1 $(E2E)

.PHONY: test-short
test-short: ## run the quick tests only
	$(GO) test -short -timeout 5m $$($(GO) list ./... | grep -v -e /cli/e2e -e /terraform/e2e)

.PHONY: test-long
test-long: build tools ## run what is too long for every day: 500 tasks that must leak nothing, settlement away for minutes
	$(GO) test -v -count=1 -timeout 60m -run 'TestTasksLeakNothing|TestCrashMatrix/settlement' ./cli/e2e -args -leak-tasks 500 -outage $(or $(OUTAGE),3m)

INTEROP := build/interop

$(INTEROP)/connectconformance: tools/interop/go.mod tools/interop/go.sum
	@echo "building the test suites of gRPC and Connect: once, 2 minutes"
	cd tools/interop && CGO_ENABLED=0 $(GO) build -v $(GOFLAGS_BUILD) -o ../../$(INTEROP)/ tool 2>&1 | $(PROGRESS)
	@touch $@

.PHONY: test-interop
test-interop: build $(INTEROP)/connectconformance ## run the test suites of gRPC and Connect through a gateway and a relay; needs root
	$(GO) test -v -count=1 -timeout 10m -run TestInterop ./tools/proxybench -args -suites $(CURDIR)/$(INTEROP)

.PHONY: terraform-provider
terraform-provider: ## build the Terraform provider: bin/terraform-provider-joule
	cd terraform/provider && CGO_ENABLED=0 $(GO) build $(GOFLAGS_BUILD) -ldflags '-X main.version=$(VERSION)' -o $(abspath $(BIN))/terraform-provider-joule .

.PHONY: test-terraform
test-terraform: build terraform-provider $(CLUSTER_TOOLS) $(patsubst $(CURDIR)/%,%,$(filter $(CURDIR)/%,$(TOFU))) ## apply the Terraform modules, examples and provider to real servers
	cd terraform/provider && $(GO) test ./...
	PATH="$(dir $(TOFU)):$$PATH" $(GO) test -count=1 -timeout 10m ./terraform/...

.PHONY: check-terraform
check-terraform: $(TOOLS)/golangci-lint ## vet and lint the provider, which is a module of its own
	cd terraform/provider && $(GO) mod tidy -diff && $(GO) vet ./... && $(CURDIR)/$(TOOLS)/golangci-lint run ./...

# A Debian with systemd for qemu: its disk, kernel and initrd.
VM := build/vm
VM_PACKAGES := linux-image-cloud-amd64,systemd-sysv,dbus,udev,kmod,procps,iproute2,runc,crun
VM_NEEDS := qemu-system-x86 mmdebstrap e2fsprogs debian-archive-keyring

$(VM)/debian.ext4:
	@if ! type -P qemu-system-x86_64 mmdebstrap mke2fs >/dev/null; then \
		if [ "$$(id -u)" = 0 ] && command -v apt-get >/dev/null; then \
			apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends $(VM_NEEDS); \
		else echo "As root: apt-get install $(VM_NEEDS)" >&2; exit 1; fi; fi
	rm -rf $(VM) && mkdir -p $(VM)
	mmdebstrap --variant=minbase --include=$(VM_PACKAGES) bookworm $(VM)/root
	cp $(VM)/root/boot/vmlinuz-* $(VM)/vmlinuz && cp $(VM)/root/boot/initrd.img-* $(VM)/initrd
	mke2fs -q -t ext4 -d $(VM)/root $@ 4G
	rm -rf $(VM)/root

.PHONY: test-v2 test-v1
test-v2: ## run the driver's tests in a Debian whose cgroups are v2 alone (qemu; 10 minutes where it emulates)
test-v1: ## the same with v1 alone
test-v2 test-v1: test-%: build tools $(VM)/debian.ext4
	$(GO) test -v -count=1 -timeout 40m -run TestMachine ./tools/vm -args -cgroups $* -disk $(CURDIR)/$(VM) $(ARGS)

.PHONY: test-skips
test-skips: build tools ## list the tests that skip here, and what each is missing
	@$(GO) test -v -timeout 20m ./... 2>&1 | awk '/^ *--- SKIP/ { name = $$3; getline; sub(/^ */, ""); print name ": " $$0; n++ } END { print n + 0 " tests skip" }'

.PHONY: race
race: ## run the tests of what has goroutines under the race detector
	$(GO) test -race -short -timeout 15m ./raftstore/... ./settlement/... ./driver/hostd/... ./driver/container/... ./driver/session/... ./driver/spool/... ./driver/plugin/... ./cli/command/...

.PHONY: sim
sim: ## run simulated clusters on broken networks and disks (SIM_TIME=1m, SIM_SEED=n for one again)
	SIM_TIME=$(or $(SIM_TIME),1m) SIM_SEED=$(SIM_SEED) $(GO) test -v -count=1 -timeout 0 -run TestSimulation ./tools/sim | grep -v -e '--- PASS: TestSimulation/' -e '=== RUN'

.PHONY: sim-failover
sim-failover: ## run pools of hosts in virtual time, on broken networks (HOSTS=10000 MINUTES=1 takes minutes, HOSTS=18 MINUTES=60 half of one; SEEDS=1, SEED=n for one again)
	SIM_HOSTS=$(or $(HOSTS),10000) SIM_MINUTES=$(or $(MINUTES),1) SIM_SEEDS=$(or $(SEEDS),1) SIM_SEED=$(SEED) \
		$(GO) test -v -count=1 -timeout 0 -run TestS1 ./settlement/leader/failover

.PHONY: sim-capacity
sim-capacity: ## simulate a day of many pools that follow their users (POOLS=10000)
	$(GO) test -v -count=1 -timeout 0 -run TestADay ./settlement/leader/capacity -pools $(or $(POOLS),10000)

.PHONY: torture
torture: ## break three real servers under load (ROUNDS=200, TORTURE_SEED=n); needs root
	ROUNDS=$(or $(ROUNDS),200) TORTURE_SEED=$(TORTURE_SEED) $(GO) test -v -count=1 -timeout 0 -run TestTorture ./tools/servertorture

.PHONY: torture-failover
torture-failover: build tools ## break hosts, networks and servers under pools of tasks (N=1000, SEED=n); needs root
	$(GO) test -v -count=1 -timeout 0 -run TestTortureFailover ./cli/e2e \
		-args -faults $(or $(N),1000) -faults-seed $(or $(SEED),0) -faults-out $(CURDIR)/build/torture-failover

.PHONY: mutants
mutants: ## plant faults in the code one by one; each must be noticed by a test (ARGS="-run regexp")
	$(GO) run ./tools/mutants $(ARGS)

.PHONY: fuzz
fuzz: ## fuzz every target for a while (FUZZ_TIME=30s)
	@for pkg in $$(grep -rl --include='*_test.go' '^func Fuzz' cli driver raftstore settlement | xargs -n1 dirname | sort -u); do \
		for target in $$(grep -rhoP --include='*_test.go' '^func \KFuzz\w+' $$pkg); do \
			echo "$$pkg $$target"; \
			$(GO) test -run '^$$' -fuzz "^$$target$$" -fuzztime $(or $(FUZZ_TIME),30s) ./$$pkg || exit 1; \
		done; \
	done

.PHONY: model
model: $(if $(shell command -v spin),,model-spin) ## check the models of terms and failover: 4 minutes (ARGS=quick: half a minute)
	settlement/leader/failover/model/check.sh $(ARGS)

.PHONY: model-spin
model-spin:
	@if [ "$$(id -u)" = 0 ] && command -v apt-get >/dev/null; then \
		echo "spin is not installed: installing Debian's package"; \
		apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends spin; \
	else echo "spin is not installed. As root: apt-get install spin" >&2; exit 1; fi

PG15 := /usr/lib/postgresql/15/bin/postgres

.PHONY: bench
bench: $(if $(wildcard $(PG15)),,bench-postgres) ## measure settlement beside PostgreSQL 15: a table and build/bench.json (ARGS="-quick", "-no-postgres", ...)
	CGO_ENABLED=0 $(GO) build $(GOFLAGS_BUILD) -o bin/ ./tools/bench/joule-bench
	bin/joule-bench $(ARGS)

.PHONY: bench-postgres
bench-postgres:
	@if [[ "$(ARGS)" = *-no-postgres* ]]; then :; \
	elif [ "$$(id -u)" = 0 ] && command -v apt-get >/dev/null; then \
		echo "PostgreSQL 15 is not installed: installing Debian's package"; \
		apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends postgresql-15 postgresql-client-15; \
	else \
		echo "PostgreSQL 15 is not installed. As root: apt-get install postgresql-15 postgresql-client-15; or ARGS=-no-postgres" >&2; exit 1; \
	fi

.PHONY: bench-sessions
bench-sessions: ## measure how many hosts three servers hear: a table and build/bench-sessions.json (ARGS="-hosts 2000 -each 10s")
	CGO_ENABLED=0 $(GO) build $(GOFLAGS_BUILD) -o bin/ ./tools/bench/joule-bench
	bin/joule-bench sessions $(ARGS)

.PHONY: bench-growth
bench-growth: ## measure reads while the history grows and their answers don't: a table and build/bench-growth.json (ARGS="-leases 5000 -segment 200000")
	CGO_ENABLED=0 $(GO) build $(GOFLAGS_BUILD) -o bin/ ./tools/bench/joule-bench
	bin/joule-bench growth $(ARGS)

.PHONY: bench-driver
bench-driver: $(if $(shell command -v podman),,bench-podman) build tools ## measure the driver: a table and build/bench-driver.json (ARGS="-starts 100 -tasks 200 -window 60s")
	$(GO) test ./tools/driverbench -run TestMeasure -v -count=1 -timeout 20m -args -out $(CURDIR)/build/bench-driver.json $(ARGS)

.PHONY: bench-podman
bench-podman:
	@if [ "$$(id -u)" = 0 ] && command -v apt-get >/dev/null; then \
		echo "podman is not installed: installing Debian's package, to pull beside it"; \
		apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends podman; \
	else echo "podman is not installed: pulls are measured without a comparison"; fi

.PHONY: bench-gateway
bench-gateway: $(if $(and $(wildcard /usr/sbin/nginx),$(wildcard /usr/sbin/haproxy)),,bench-proxies) build ## measure the gateway beside nginx and HAProxy: a table and build/bench/gateway.json (ARGS="-rounds 9 -profile build/bench")
	@$(GO) test ./tools/proxybench -run TestMeasure -v -count=1 -timeout 10m -args -out $(CURDIR)/build/bench/gateway.json $(ARGS)

.PHONY: bench-proxies
bench-proxies:
	@if [ "$$(id -u)" = 0 ] && command -v apt-get >/dev/null; then \
		echo "nginx or HAProxy is not installed: installing Debian's packages"; \
		apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends nginx-light haproxy; \
	else echo "nginx or HAProxy is not installed. As root: apt-get install nginx-light haproxy" >&2; exit 1; fi

.PHONY: fmt
fmt: ## format the code
	gofmt -w $$(git ls-files '*.go')

.PHONY: fmt-check
fmt-check:
	@out=$$(gofmt -l $$(git ls-files '*.go')); if [ -n "$$out" ]; then echo "not formatted (make fmt): $$out"; exit 1; fi

.PHONY: vet
vet: ## go vet
	$(GO) vet ./...

$(TOOLS)/golangci-lint: tools/lint/go.mod tools/lint/go.sum
	@echo "building golangci-lint: once, 2 minutes"
	cd tools/lint && $(GO) build -v $(GOFLAGS_BUILD) -o ../../$@ github.com/golangci/golangci-lint/v2/cmd/golangci-lint 2>&1 | $(PROGRESS)
	@touch $@

.PHONY: lint
lint: $(TOOLS)/golangci-lint ## golangci-lint on new code, tests included
	$(TOOLS)/golangci-lint run ./...

.PHONY: arch
arch: ## check who may import whom, and other rules of structure
	$(GO) test -count=1 ./cli/archtest

$(TOOLS)/buf: tools/buf/go.mod tools/buf/go.sum
	@echo "building buf and its generators"
	cd tools/buf && $(GO) build -v -o ../../$(TOOLS)/ github.com/bufbuild/buf/cmd/buf connectrpc.com/connect/cmd/protoc-gen-connect-go google.golang.org/protobuf/cmd/protoc-gen-go google.golang.org/grpc/cmd/protoc-gen-go-grpc 2>&1 | $(PROGRESS)
	@touch $@

.PHONY: generate
generate: export PATH := $(CURDIR)/$(TOOLS):$(PATH)
generate: $(TOOLS)/buf ## generate the Go code of the API and of Nomad's plugin protocol
	cd settlement/api && buf lint && buf generate
	cd driver/nomadplugin && buf generate

.PHONY: check-generate
check-generate: generate
	@git diff --exit-code -- settlement/api driver/nomadplugin || { echo "generated code is not up to date: make generate"; exit 1; }

COMPAT := ../shared/compat/check.sh

.PHONY: compat
compat: build ## try the programs and data of the released format 1 on this joule, where their checks are beside the checkout
	@if [ -x $(COMPAT) ]; then $(COMPAT) $(BIN)/joule; else echo "no $(COMPAT): the kept data in the tests alone speaks for old releases"; fi

.PHONY: ci
ci: fmt-check vet arch lint check-terraform check-generate race compat test test-interop test-terraform sim ## everything that must pass

.PHONY: clean
clean: ## remove what was built, but for the tools
	rm -rf bin build/demo
