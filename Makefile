# Joule: `make demo` runs the main job, `make test` passes the tests.

SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
.DELETE_ON_ERROR:

GO ?= go
# Every go command gets the same flags, also those that tests run, so that they share compiled packages.
# With these tags, the programs (without cgo) and the tests (with cgo) get the same net and os/user.
# Compiling is faster without debug information. DWARF=true keeps it.
DWARF ?= false
SHARED_TAGS := -tags=netgo,osusergo
SHARED_FLAGS := -trimpath $(SHARED_TAGS) -gcflags=all=-dwarf=$(DWARF)
export GOFLAGS := $(filter-out -trimpath $(SHARED_TAGS) -gcflags=all=-dwarf=%,$(shell $(GO) env GOFLAGS)) $(SHARED_FLAGS)
MODULE := github.com/joulecloud/joule
BIN ?= bin
# The number is stated in the source, so that `go install` gives a program the same one.
VERSION ?= $(shell sed -n 's/^var number = "\(.*\)"$$/\1/p' driver/release/release.go)
LDFLAGS := -X $(MODULE)/driver/release.number=$(VERSION)
# NVIDIA's symbols are resolved when its library is loaded, never at the start.
PROBE_LDFLAGS := -extldflags=-Wl,-z,lazy
# NVIDIA's header says of many functions that they are deprecated.
export CGO_CFLAGS := -O2 -g -Wno-deprecated-declarations
TOOLS := build/bin
# With these, the compiler and the tests spend less time on garbage, as long as they need little memory.
build compile-tests test $(TOOLS)/nomad $(TOOLS)/runc: export GOGC ?= 400
build compile-tests test $(TOOLS)/nomad $(TOOLS)/runc: export GOMEMLIMIT ?= 1GiB
# Nomad (from 1.6 on) and runc from PATH where they are, else those that `make tools` builds.
NOMAD := $(shell v=$$(nomad version 2>/dev/null | sed -n 's/^Nomad v//p' || true); \
	if [ -n "$$v" ] && printf '1.6\n%s\n' "$$v" | sort -VC; then command -v nomad; else echo $(CURDIR)/$(TOOLS)/nomad; fi)
# runc is built only where it could run. Without it, the demo's tasks are plain processes.
CONTAINERS := $(shell tools/preflight.sh containers && echo yes)
RUNC := $(or $(shell command -v runc 2>/dev/null),$(if $(CONTAINERS),$(CURDIR)/$(TOOLS)/runc))
RUNC_TAGS := $(shell pkg-config --exists libseccomp 2>/dev/null && echo -tags seccomp)
TOFU := $(shell command -v tofu || command -v terraform || echo $(CURDIR)/build/opentofu/bin/tofu)
# What has to be built of them.
CLUSTER_TOOLS := $(filter $(CURDIR)/%,$(NOMAD) $(RUNC))
CLUSTER_TOOLS := $(CLUSTER_TOOLS:$(CURDIR)/%=%)
DEMO_PROGRAMS := -nomad $(NOMAD) $(if $(RUNC),-runc $(RUNC))

# The packages whose tests need no whole cluster. The slowest are named first, so that they start first.
SLOWEST := ./settlement/internal/volumes ./driver/hostd ./settlement/server ./settlement/daemon ./settlement/journal ./settlement/gateway ./settlement/tunnel ./cli/command ./tools/servertorture
PACKAGES = $(filter-out %/e2e,$(call with_tests,$(SLOWEST) ./...))
# `make test` leaves out the developers' simulations, benchmarks and test machines. They have few quick tests, and much to compile.
LATER := $(addprefix tools/,bench cashiertorture freshmachine internal/interop pooltorture servertorture sim upgrade vm)
QUICK_PACKAGES = $(filter-out $(call trees,$(LATER)),$(PACKAGES))
# $(call trees,DIRECTORIES) matches the packages at or below the directories.
trees = $(foreach dir,$(1),$(MODULE)/$(dir) $(MODULE)/$(dir)/%)
with_tests = $(shell $(GO) list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' $(1))
# Tests mostly wait, so more of them run at once than a small machine has cores.
TEST_JOBS ?= $(shell n=$$(getconf _NPROCESSORS_ONLN); echo $$((n > 5 ? n : 5)))
PACKAGE_FLAGS = -vet=off -p $(TEST_JOBS) -parallel 4 -timeout 15m
# The seed of all random tests. Property tests, which use rapid, read it under another name.
export JOULE_TEST_SEED ?= 1
export RAPID_SEED := $(JOULE_TEST_SEED)
# Go doesn't repeat a package's quick tests while its code and the files that they read stay the same.
# It can't see that the seed has changed, because some tests read it before they start.
QUICK_FLAGS = $(PACKAGE_FLAGS) -short $(if $(CI)$(filter-out 1,$(JOULE_TEST_SEED)),-count=1) $(ARGS)
# Go can't see what these tests depend on, because other programs read it for them. They always run.
UNCACHED := $(MODULE)/cli/e2e $(MODULE)/cli/archtest
# gotest is `go test` with a line of progress every 30 s. It adds each test's outcome to RESULTS, if that is set.
GOTEST = GO='$(GO)' $(CURDIR)/$(TOOLS)/gotest run -results '$(abspath $(RESULTS))' --
# $(call compile_tests,PACKAGES,BUILD FLAGS) comes before a run, so that the compiler doesn't starve running tests.
compile_tests = $(GO) list $(2) -v -test -export $(1) 2>&1 >/dev/null | $(PROGRESS)
# $(call test_packages,PACKAGES,FLAGS,NAME) runs the tests of several packages. Linking takes a third of that time.
# With KEEP_TESTS=DIR, the test binaries stay in DIR/NAME, and the next run links only those that have changed.
# A binary is named after its package's directory. A second package with that name runs afterwards, and isn't kept.
test_packages = $(if $(KEEP_TESTS),$(test_kept_packages),$(GOTEST) $(1) $(2))
test_kept_packages = status=0; namesakes='$(filter-out $(call first_of_name,$(1)),$(1))'; \
	$(GOTEST) $(call first_of_name,$(1)) $(call keep_in,$(3)) $(2) || status=1; \
	[ -z "$$namesakes" ] || $(GOTEST) $$namesakes $(2) || status=1; \
	exit $$status
first_of_name = $(shell printf '%s\n' $(1) | awk -F / '!seen[$$NF]++')
keep_in = -o $(KEEP_TESTS)/$(1)/ -ldflags '-s -w'
# $(call link_kept_tests,PACKAGES,NAME,BUILD FLAGS) links the binaries that KEEP_TESTS keeps, and runs none.
link_kept_tests = $(if $(KEEP_TESTS),$(GO) test -c -vet=off $(3) $(call keep_in,$(2)) $(call first_of_name,$(1)))
# Counts modules and packages while a long build runs; errors are printed as they are.
PROGRESS := (d=0 n=0; while IFS= read -r line; do case $$line in \
	"go: downloading "*) if (( ++d % 100 == 0 )); then echo "  $$d modules downloaded"; fi;; \
	*[!A-Za-z0-9._/~@+-]*) echo "$$line";; \
	*) if (( ++n % 100 == 0 )); then echo "  $$n packages compiled"; fi;; esac; done)

# $(call cached,OTHER OUTPUTS) comes before the command that makes a tool. It takes the tool from TOOL_CACHE, if that has it.
cached = GO='$(GO)' tools/cached.sh build '$@ $(1)' '$^'
# $(call go_tool,ARGUMENTS,OTHER OUTPUTS) runs `go build` in the module of the target's first prerequisite.
define go_tool
$(call cached,$(2)) $(GO) build -C $(<D) -v $(1) 2>&1 | $(PROGRESS)
@touch $@
endef

LIST_TARGETS := awk -F ':.*\#\# ' '/^[a-z0-9-]+:.*\#\# / { printf "  %-19s %s\n", $$1, $$2 }'

.PHONY: help help-dev
help: ## show this list
	@$(LIST_TARGETS) Makefile
help-dev: ## list the developers' targets: more tests, simulations, benchmarks
	@$(LIST_TARGETS) tools/dev.mk

# Fails within seconds if a long build would.
.PHONY: preflight preflight-cluster
preflight:
	@GO='$(GO)' tools/preflight.sh build
preflight-cluster: preflight
	@GO='$(GO)' tools/preflight.sh cluster $(CLUSTER_TOOLS)

.PHONY: build
build: preflight ## build our binaries (BIN=bin)
	@echo "building Joule: 2 to 7 minutes the first time, then seconds"
	@CGO_ENABLED=0 $(GO) build -v -ldflags '$(LDFLAGS)' -o $(BIN)/ ./cli/joule ./driver/joule-shim ./driver/joule-postgres 2>&1 | $(PROGRESS)
	@CGO_ENABLED=0 $(GO) build -v -ldflags '$(LDFLAGS)' -o $(BIN)/plugins/ ./driver/nomad-driver-joule 2>&1 | $(PROGRESS)
	@if command -v "$$($(GO) env CC)" >/dev/null; then \
		CGO_ENABLED=1 $(GO) build -ldflags '$(PROBE_LDFLAGS)' -o $(BIN)/ ./driver/joule-gpu-probe; \
	else echo "no C compiler: joule-gpu-probe is not built, and GPUs are not metered"; fi

.PHONY: tools
tools: $(CLUSTER_TOOLS) $(TOOLS)/nfpm ## build nfpm, and Nomad and runc where PATH has none, from the module proxy

$(TOOLS)/nomad: $(sort $(wildcard tools/nomad/go.* tools/nomad/lean/*))
	@echo "building Nomad v1.6.2, for PATH has none: once, 2 to 5 minutes"
	@$(call cached) tools/nomad/lean/go.sh build -v -o $(abspath $@) 2>&1 | $(PROGRESS)
	@touch $@

$(TOOLS)/runc: tools/runc/go.mod tools/runc/go.sum
	@echo "building runc $(if $(RUNC_TAGS),with,without) seccomp$(if $(RUNC_TAGS),, (which takes libseccomp-dev and pkg-config)): once, half a minute"
	@$(call go_tool,$(RUNC_TAGS) -o $(abspath $@) github.com/opencontainers/runc)

$(TOOLS)/nfpm: tools/nfpm/go.mod tools/nfpm/go.sum tools/nfpm/main.go
	@echo "building nfpm"
	@$(call go_tool,-o $(abspath $@) .)

PREFIX ?= /usr/local

.PHONY: install
install: build ## install our binaries (PREFIX=/usr/local)
	install -d $(DESTDIR)$(PREFIX)/bin
	for p in joule joule-shim joule-postgres joule-gpu-probe plugins/nomad-driver-joule; do \
		if [ -e $(BIN)/$$p ]; then install $(BIN)/$$p $(DESTDIR)$(PREFIX)/bin/; fi; done

# Packages are built with this Go, which has the current security fixes. Go fetches it like a module.
RELEASE_GO ?= go1.27.5
RELEASE := build/release
NFPM = $(TOOLS)/nfpm -notices $(RELEASE)/NOTICES $(if $(COMPRESSION),-compression $(COMPRESSION))

.PHONY: release-programs
release-programs:
	GOTOOLCHAIN=$(RELEASE_GO) $(MAKE) build BIN=$(RELEASE)
	@# Without the shared tags, Nomad keeps the C library's resolver and user database.
	cd tools/nomad && GOTOOLCHAIN=$(RELEASE_GO) $(GO) build -v -tags= -o ../../$(RELEASE)/nomad github.com/hashicorp/nomad 2>&1 | $(PROGRESS)
	GOTOOLCHAIN=$(RELEASE_GO) $(MAKE) release-runc

# Hosts require seccomp. libseccomp is under the LGPL, so it is linked dynamically, and isn't shipped.
.PHONY: release-runc
release-runc:
	@pkg-config --exists libseccomp 2>/dev/null || $(call need,libseccomp-dev,pkg-config libseccomp-dev)
	$(GO) build -C tools/runc -v -tags seccomp -o $(abspath $(RELEASE))/runc github.com/opencontainers/runc 2>&1 | $(PROGRESS)

.PHONY: deb pack-debs
deb: release-programs ## make the Debian packages of a supplier's host and of a settlement server
	$(MAKE) pack-debs
pack-debs: $(TOOLS)/nfpm
	GO='$(GO)' tools/notices.sh $(RELEASE)/{joule*,plugins/*,nomad,runc} >$(RELEASE)/NOTICES
	export SOURCE_DATE_EPOCH=$$(git log -1 --format=%ct) VERSION=$(VERSION) ARCH=$$($(GO) env GOARCH) BIN=$(RELEASE); \
		$(NFPM) -config tools/nfpm/nfpm.yaml -with tools/nfpm/runc.yaml -target build/joule_$(VERSION)_$$ARCH.deb && \
		$(NFPM) -config tools/nfpm/nfpm.yaml -with tools/nfpm/host/nfpm.yaml -target build/joule-host_$(VERSION)_$$ARCH.deb && \
		$(NFPM) -config tools/nfpm/server/nfpm.yaml -with tools/nfpm/server/nomad.yaml -target build/joule-server_$(VERSION)_$$ARCH.deb

PLATFORMS := linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64 windows/arm64

.PHONY: dist
dist: ## make archives of the joule command for Linux, macOS and Windows, with checksums: build/dist
	GOTOOLCHAIN=$(RELEASE_GO) GO='$(GO)' LDFLAGS='$(LDFLAGS) -s -w' tools/dist.sh $(VERSION) $(PLATFORMS)

.PHONY: wheel
wheel: ## make those archives, and wheels of the Python library, which contain the command; needs python3
	WHEELS=1 $(MAKE) dist

DEMO_ARCHIVE = joule-demo_$(VERSION)_linux_$(shell $(GO) env GOARCH)

# The archive with everything that `joule demo` and `joule dev` need.
.PHONY: pack-demo
pack-demo:
	rm -rf build/joule-demo && mkdir -p build/joule-demo build/dist
	cp $(RELEASE)/{joule*,plugins/*,nomad,runc} build/joule-demo
	GO='$(GO)' tools/notices.sh build/joule-demo/* >build/joule-demo/NOTICES
	cp LICENSE build/joule-demo
	sed 's,/usr/lib/joule/,./,; s,/usr/share/doc/joule/copyright,LICENSE and NOTICES,' tools/nfpm/host/nomad.txt >build/joule-demo/NOTICES.nomad
	sed 's,/usr/lib/joule/,./,' tools/nfpm/files/runc.txt >build/joule-demo/NOTICES.runc
	tar -C build --owner=0 --group=0 -czf build/dist/$(DEMO_ARCHIVE).tar.gz joule-demo
	rm -r build/joule-demo

.PHONY: release
release: ## make all that people install, with checksums: packages, archives and wheels in build/dist
	@$(call need,zip python3,zip python3)
	rm -rf build/dist $(RELEASE)
	$(MAKE) deb
	$(MAKE) wheel
	$(MAKE) pack-demo
	cp build/joule{,-host,-server}_$(VERSION)_*.deb build/dist
	cd build/dist && sha256sum joule* | tee SHA256SUMS

GPU_KIT := build/gpu-kit
# Its C programs run on Linuxes that are years older than this one.
OLD_GLIBC := $(CURDIR)/driver/gpukit/oldglibc
OLD_GLIBC_CFLAGS := -O2 -include $(OLD_GLIBC)/symbols.h
OLD_GLIBC_LDFLAGS := -Wl,--wrap=__libc_start_main $(CURDIR)/$(GPU_KIT)/start.o -Wl,--no-as-needed -l:libdl.so.2 -l:libpthread.so.0

.PHONY: gpu-kit
gpu-kit: ## make a folder that compares GPU metering with nvidia-smi on any Linux with NVIDIA's driver
	rm -rf $(GPU_KIT) $(GPU_KIT).tar.gz && mkdir -p $(GPU_KIT)
	CGO_ENABLED=0 $(GO) build -ldflags '$(LDFLAGS) -s -w' -o $(GPU_KIT)/ ./driver/joule-gpu-kit
	$$($(GO) env CC) -O2 -Wall -c -o $(GPU_KIT)/start.o $(OLD_GLIBC)/start.c
	CGO_ENABLED=1 CGO_CFLAGS='$(CGO_CFLAGS) $(OLD_GLIBC_CFLAGS)' $(GO) build -tags netgo,osusergo \
		-ldflags '-s -w -extldflags "-Wl,-z,lazy $(OLD_GLIBC_LDFLAGS)"' -o $(GPU_KIT)/ ./driver/joule-gpu-probe
	$$($(GO) env CC) $(OLD_GLIBC_CFLAGS) -Wall -s -o $(GPU_KIT)/joule-gpu-load driver/gpukit/load/joule-gpu-load.c $(OLD_GLIBC_LDFLAGS)
	rm $(GPU_KIT)/start.o && cp driver/gpukit/files/* $(GPU_KIT)/ && $(GO) env GOARCH >$(GPU_KIT)/ARCH
	tar -C $(dir $(GPU_KIT)) --owner=0 --group=0 -czf $(GPU_KIT).tar.gz $(notdir $(GPU_KIT))
	@echo "on a machine with a GPU: tar -xzf $(notdir $(GPU_KIT)).tar.gz && gpu-kit/run.sh"

# Nomad's modules are downloaded while Joule compiles. If that fails, Nomad's build says why.
.PHONY: programs
programs: preflight-cluster
	@if [[ '$(CLUSTER_TOOLS)' = *nomad* && ! -e $(TOOLS)/nomad ]]; then GO='$(GO)' tools/nomad/lean/go.sh list -deps >/dev/null 2>&1 & fi; \
		status=0; $(MAKE) --no-print-directory build || status=$$?; wait; exit $$status
	@$(if $(CLUSTER_TOOLS),$(MAKE) --no-print-directory --silent $(CLUSTER_TOOLS))

.PHONY: demo
demo: programs ## run the main job end to end (ARGS="-crowd 0.137s -datacenter 1.003s -repeat 20 -load")
	@# The demo overwrites only files that it has listed, and that of release c14ab20 kept no list.
	@if [ -d build/demo/logs ] && [ ! -e build/demo/.joule-demo ]; then mv -v --backup=numbered -T build/demo build/demo.old; fi
	@echo "running the demo: half a minute"
	bin/joule demo $(DEMO_PROGRAMS) $(ARGS)

# A checked map needs three suppliers within its default price cap, and one host is more expensive.
.PHONY: dev
dev: programs ## keep a whole cluster with four suppliers running until Ctrl-C
	bin/joule dev -hosts 4 $(DEMO_PROGRAMS) $(ARGS)

$(TOOLS)/gotest: $(wildcard tools/internal/gotest/*.go tools/testneeds/*.go)
	@$(GO) build -o $@ ./tools/internal/gotest
	@touch $@

.PHONY: compile-tests
compile-tests: programs $(TOOLS)/gotest
	@echo "compiling the tests: 3 to 9 minutes the first time, then seconds"
	@$(call compile_tests,$(QUICK_PACKAGES) $(UNCACHED))
	@$(call link_kept_tests,$(QUICK_PACKAGES),plain)

.PHONY: test
test: RESULTS := build/test.json
test: compile-tests ## run the quick tests, and the main job end to end
	@rm -f $(RESULTS)
	@echo "testing the packages, and a job, its bill and a failover on real clusters: 3 minutes, or 1 after a small edit"
	@status=0; $(MAKE) --no-print-directory --keep-going --jobs=2 test-uncached test-cached RESULTS=$(RESULTS) || status=1; \
		$(TOOLS)/gotest summary $(RESULTS) && exit $$status

.PHONY: test-uncached test-cached
test-uncached:
	@$(GOTEST) $(UNCACHED) -vet=off -short -count=1 $(ARGS)
test-cached:
	@$(call test_packages,$(filter-out $(UNCACHED),$(QUICK_PACKAGES)),$(QUICK_FLAGS),plain)

.PHONY: test-full
test-full: preflight-cluster ## install what is missing, and run every other test and check; needs root on Debian (docs/internals/development.md)
	@tools/test-full.sh $(SEED)

.PHONY: test-short
test-short: preflight $(TOOLS)/gotest ## run the quick tests of every package, which need no Nomad
	@$(call compile_tests,$(PACKAGES))
	@$(call test_packages,$(PACKAGES),$(PACKAGE_FLAGS) -short -count=1 $(ARGS),plain)

.PHONY: terraform-provider
terraform-provider: ## build the Terraform provider: bin/terraform-provider-joule
	cd terraform/provider && CGO_ENABLED=0 $(GO) build -ldflags '-X main.version=$(VERSION)' -o $(abspath $(BIN))/terraform-provider-joule .

.PHONY: fmt
fmt: ## format the code
	gofmt -w $$(git ls-files '*.go')

$(TOOLS)/golangci-lint: tools/lint/go.mod tools/lint/go.sum
	@echo "building golangci-lint: once, 2 minutes"
	@$(call go_tool,-o $(abspath $@) github.com/golangci/golangci-lint/v2/cmd/golangci-lint)

.PHONY: lint
lint: $(TOOLS)/golangci-lint ## golangci-lint on new code, tests included
	$(TOOLS)/golangci-lint run ./...

.PHONY: arch
arch: ## check who may import whom, and other rules of structure
	$(GO) test -count=1 ./cli/archtest

.PHONY: ci
ci: ## everything that must pass
	.ci/run

.PHONY: clean
clean: ## remove what was built, but for the tools
	rm -rf bin build/demo build/tests

include tools/dev.mk
