# nomad-kubelet. `make help` lists the targets.

SHELL := bash
.SHELLFLAGS := -o pipefail -ec
.DELETE_ON_ERROR:
.DEFAULT_GOAL := help

VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
GO ?= go

# This check comes before all that could download, or that the make 3.81 of macOS could misread.
CHECKED := $(filter demo demo-container release,$(MAKECMDGOALS))
CHECK = GO='$(GO)' VERSION='$(VERSION)' NOMAD_PROGRAM='$(NOMAD_PROGRAM)' tools/make/system.sh $(CHECKED)
$(if $(CHECKED),$(if $(shell $(CHECK) || echo failed),$(error Nothing was built)))

# The same setting for programs, tests and checks, so that shared packages are compiled only once.
export CGO_ENABLED := 0
# Without -trimpath, the directory is part of each key in the build cache, and a new clone compiles our code again.
export GOFLAGS := $(sort $(shell $(GO) env GOFLAGS) -trimpath)

# The compiler is a quarter faster if it collects its garbage less often.
COMPILE := GOGC=400
BUILD = $(COMPILE) $(GO) build -v

# Prints one line for each 100 packages that go build -v compiles.
PROGRESS = 2>&1 | awk ' \
	/^[^ \t]+$$/ { if (++n % 100 == 0) { print "    " n " packages compiled"; fflush() } next } \
	/^go: downloading/ { if (++d % 50 == 0) { print "    " d " modules downloaded"; fflush() } next } \
	{ print; fflush() }'

MORE := $(addprefix tools/make/,programs.mk tests.mk plans.mk conformance.mk bench.mk docker.mk)
include $(MORE)

LIST = awk -F ':.*\#\# ' 'FNR == 1 && NR > 1 { print "\n" substr($$0, 3) " (" FILENAME "):" } \
	/^[a-z0-9-]+:.*\#\# / { printf "  make %-20s %s\n", $$1, $$2 }'

.PHONY: help help-all
help:
	@$(LIST) Makefile
	@printf '\nThe other targets are in tools/make: single tests, benchmarks, programs. make help-all lists them.\n'
help-all:
	@$(LIST) Makefile $(MORE)
	@printf '\nmake bin/NAME gets one third-party program: $(notdir $(PINNED) $(BUILT))\n'

.PHONY: demo
demo: COMMANDS = ./cmd/nomad-kubelet{,-agent,-runtime} $(if $(NET),./cmd/netbridge ./cmd/netbridge-ipam)
demo: programs $(if $(NET),network-programs) $(if $(SANDBOX),bin/runsc)
demo: ## Start a local cluster and run the examples [NET=1: with the pod network, SANDBOX=1: with gVisor and VM pods]
	bin/nomad-kubelet dev demo $(if $(NET),--pod-network) $(if $(SANDBOX),--sandbox --vm-pods)

.PHONY: demo-container
demo-container: $(if $(SANDBOX),bin/runsc)
demo-container: ## Run the demo in one container, with Docker and without root [SANDBOX=1: with gVisor]
	@$(MAKE) --no-print-directory -j2 build bin/etcd COMMANDS='./cmd/nomad-kubelet{,-agent,-runtime}'
	bin/nomad-kubelet dev demo --container $(if $(SANDBOX),--sandbox)

.PHONY: demo-down
demo-down: ## Stop the demo, and delete everything except its cache and logs
	@[ -x bin/nomad-kubelet ] || $(MAKE) --no-print-directory build
	bin/nomad-kubelet dev down

# Without symbols, linking takes half the time.
OWN_FLAGS = -ldflags "-s -w -X main.version=$(VERSION)"
# The guest program is always built, too. It runs inside VMs, which are x86-64 on every machine.
COMMANDS := ./cmd/...
.PHONY: build
build: ## Build the project's own programs into bin/
	@echo "Building nomad-kubelet (about 1,100 packages and 4 minutes without a cache)"
	@$(BUILD) $(OWN_FLAGS) -o bin/ $(COMMANDS) $(PROGRESS)
	@GOOS=linux GOARCH=amd64 GOAMD64=v1 $(BUILD) $(OWN_FLAGS) -o bin/ ./cmd/nomad-kubelet-guest $(PROGRESS)
	@ln -sf nomad-kubelet bin/kubectl-nomad

# The repository of the image. The chart uses it by default. PUSH=1 pushes the image there.
IMAGE ?= nomad-kubelet
ARCHS ?= amd64 arm64
# The release has only the command-line tool for these.
CLI_PLATFORMS ?= darwin/amd64 darwin/arm64 windows/amd64
# The formats of the package for Nomad clients. It can be empty.
PACKAGES ?= deb rpm
DIST ?= dist
RELEASE_FLAGS ?= -trimpath

.PHONY: release
release: bin/helm bin/cyclonedx-gomod ## Build programs, packages, image and chart into dist/ [VERSION=v0.1.0 IMAGE= PUSH=1]
	@$(foreach v,VERSION IMAGE PUSH ARCHS CLI_PLATFORMS PACKAGES DIST RELEASE_FLAGS,$v='$($v)') \
		$(COMPILE) tools/release/release.sh

# The downloads come first, so that a missing tool is reported at once. Then build two programs at a time, because
# linking and some large packages use only one core.
.PHONY: programs
programs: $(DEMO_BINS)
	@$(MAKE) --no-print-directory bin/kube-proxy bin/coredns || echo "Development clusters will have no Services."
	@$(MAKE) --no-print-directory -j2 build bin/etcd COMMANDS='$(COMMANDS)'

.PHONY: check
check: export TEST_EVERYTHING :=
check: lint-quick ## Check formatting, go vet and documentation, and run the unit tests that need no root and no programs
	$(COMPILE) $(TEST) -short -p 4 $(if $(LINUX),$(UNIT),$(PORTABLE))

.PHONY: lint
lint: lint-quick lint-slow ## Check licences, documentation, formatting, go vet, staticcheck, the Go API, macOS and Windows

.PHONY: test test-rest
test: $(if $(AREA),plan-area,plan-short) ## Run the main tests on real components (as root) [AREA=vm: all tests of an area]
test-rest: plan-rest ## Run the rest of CI: faults, upgrades, storage, the pod network and staticcheck (as root)

.PHONY: clean
clean: ## Delete bin and .dev; run make demo-down first
	rm -rf bin .dev
