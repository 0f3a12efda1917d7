# nomad-kubelet. `make help` lists the targets.

SHELL := bash
.SHELLFLAGS := -o pipefail -ec
.DELETE_ON_ERROR:
.DEFAULT_GOAL := help

VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
GO ?= go
# The same setting for programs, tests and checks, so that shared packages are compiled only once.
export CGO_ENABLED := 0
# Without -trimpath, the directory is part of each key in the build cache, and a new clone compiles our code again.
export GOFLAGS := $(sort $(shell $(GO) env GOFLAGS) -trimpath)

# The compiler is a quarter faster if it collects its garbage less often.
COMPILE := GOGC=400
BUILD = $(COMPILE) $(GO) build -v

# make lint runs go vet, so the tests need not.
GOTEST ?= $(GO) test
TEST = $(GOTEST) -vet=off
# With this, tests may install packages and start clusters, and fail if something is missing (internal/testing/need).
export TEST_EVERYTHING := 1
# The factor for the time limits of waits.
PATIENCE ?= 3
# $(call lanes,PACKAGE,LANE...) runs the tests of a package that are in these lanes; see tools/test/lane.sh. If there
# are none, go test gets an invalid pattern, and fails.
lanes = $(TEST) -count=1 -timeout 40m ./test/$1 -patience=$(PATIENCE) \
	-run "$$(tools/test/lane.sh test/$1 $2 || echo '(')" $(TEST_FLAGS)

# Third-party programs are links in bin/. Make never replaces a file or link that you have put there.
# internal/cli/programs pins the versions of these:
DEMO_BINS := bin/nomad bin/kube-apiserver bin/kube-controller-manager bin/kube-scheduler bin/kubectl
PINNED := $(DEMO_BINS) bin/etcd bin/kubelet bin/kube-proxy bin/coredns bin/helm
# The modules in tools/ pin the versions of these:
BUILT := $(addprefix bin/,consul flanneld metrics-server cyclonedx-gomod otelcol prometheus promtool runsc)
# For the pod network:
NET_BINS := bin/consul bin/kubelet bin/kube-proxy bin/coredns
# For the conformance suite:
SUITE_BINS := bin/e2e.test bin/ginkgo bin/agnhost bin/nonewprivs bin/pause
# For TestMonitoring.
MONITORING := bin/helm bin/otelcol bin/prometheus bin/promtool bin/monitoring-crds
# For test-platforms. Each is a directory with the tools of its go.mod.
PLATFORMS := bin/agent-sandbox bin/keda bin/knative bin/kueue

# The newest Kubernetes is built from tools/kubernetes.
KUBE := v1.37.2
KUBE_PROGRAMS := kube-apiserver kube-controller-manager kube-scheduler kubectl kubelet kube-proxy
NEWEST_BINS := $(KUBE_PROGRAMS:%=bin/newest/%)
OLDEST_VERSIONS := -kubernetes=1.31.4 -helm=3.19.0
# Programs and data that work with these commits must work with all later ones (docs/compatibility.md).
RELEASED := 4a4fb34 070bbc32 dff97a3a 225e771f
CONSUL := 1.14.11
CNI := github.com/containernetworking/plugins
METRICS_SERVER := v0.8.0
PROMETHEUS_OPERATOR := github.com/prometheus-operator/prometheus-operator@v0.94.2
DASHBOARD := deploy/kubernetes/monitoring/dashboard.json

# The packages that make check covers on macOS.
PORTABLE := ./translate/... ./internal/cluster/... ./internal/config/... ./internal/contract/... \
	./cmd/nomad-kubelet ./internal/cli/dryrun $(addprefix ./nomadprovider/,allocs burst pods projection)

# Prints one line for each 100 packages that go build -v compiles.
PROGRESS = 2>&1 | awk ' \
	/^[^ \t]+$$/ { if (++n % 100 == 0) { print "    " n " packages compiled"; fflush() } next } \
	/^go: downloading/ { if (++d % 50 == 0) { print "    " d " modules downloaded"; fflush() } next } \
	{ print; fflush() }'

.PHONY: help
help: ## Show this list
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  make %-18s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)
	@echo "  make bin/NAME           Get one third-party program: $(notdir $(PINNED) $(BUILT))"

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

.PHONY: third-party
third-party: $(DEMO_BINS) bin/etcd bin/kube-proxy bin/coredns ## Get the third-party programs of the demo into bin/

# The downloads come first, so that a missing tool is reported at once. Then build two programs at a time, because
# linking and some large packages use only one core.
.PHONY: programs
programs: $(DEMO_BINS)
	@$(MAKE) --no-print-directory bin/kube-proxy bin/coredns || echo "Development clusters will have no Services."
	@$(MAKE) --no-print-directory -j2 build bin/etcd COMMANDS='$(COMMANDS)'

.PHONY: demo
demo: COMMANDS = ./cmd/nomad-kubelet{,-agent,-runtime} $(if $(NET),./cmd/netbridge ./cmd/netbridge-ipam)
demo: programs $(if $(NET),network-programs) $(if $(SANDBOX),bin/runsc)
demo: ## Start a local cluster and run the examples [NET=1: with the pod network, SANDBOX=1: with gVisor]
	bin/nomad-kubelet dev demo $(if $(NET),--pod-network) $(if $(SANDBOX),--sandbox)

.PHONY: demo-container
demo-container: $(if $(SANDBOX),bin/runsc)
demo-container: ## Run the demo in one container, with Docker and without root [SANDBOX=1: with gVisor]
	@$(MAKE) --no-print-directory -j2 build bin/etcd COMMANDS='./cmd/nomad-kubelet{,-agent,-runtime}'
	bin/nomad-kubelet dev demo --container $(if $(SANDBOX),--sandbox)

.PHONY: network-programs
network-programs:
	@$(MAKE) --no-print-directory -j2 $(NET_BINS)

# SeaweedFS and the CSI driver of the tests. They are not in bin, where Nomad would run them as CNI plugins.
.PHONY: storage-programs
storage-programs:
	@$(COMPILE) $(GO) run ./tools/programs bin/storage/weed
	@$(BUILD) -ldflags "-s -w" -o bin/storage/ ./test/internal/storagelab/testcsi $(PROGRESS)

# The Debian packages that unit tests need. The end-to-end tests install them at their start.
.PHONY: packages
packages:
	@$(GO) test -vet=off -count=1 ./test/e2e -shared=false -run '^$$'

.PHONY: demo-down
demo-down: ## Stop the demo, and delete everything except its cache and logs
	@[ -x bin/nomad-kubelet ] || $(MAKE) --no-print-directory build
	bin/nomad-kubelet dev down

UNIT = $$($(GO) list ./... | grep -vE '/test/(apps|autoscale|bench/|burst|container|dev|e2e|host|install|netbridge|packages|prove)')
LINUX = $(filter linux,$(shell $(GO) env GOOS))

.PHONY: check
check: export TEST_EVERYTHING :=
check: lint-quick ## Check formatting, go vet and documentation, and run the unit tests that need no root and no programs
	$(COMPILE) $(TEST) -short -p 4 $(if $(LINUX),$(UNIT),$(PORTABLE))

.PHONY: lint-quick
lint-quick:
	@tools/lint/licences.sh
	@tools/lint/docs.sh
	@tools/lint/words.sh
	@bad=$$(gofmt -l $$(git ls-files '*.go' 2>/dev/null | grep . || find . -name '*.go' -not -path './.dev/*')); \
	if [ -n "$$bad" ]; then echo "Not formatted, run gofmt -w:"; echo "$$bad"; exit 1; fi
	$(COMPILE) $(GO) vet $(if $(LINUX),./...,$(PORTABLE))

.PHONY: lint
lint: export GOMEMLIMIT := 5GiB
lint: $(RELEASED:%=.dev/released/%/go.mod)
lint: lint-quick ## Check licences, documentation, formatting, go vet, staticcheck, the Go API, macOS and Windows
	@$(GO) -C tools/dashboard run . | cmp - $(DASHBOARD) || { echo "Run make dashboard"; exit 1; }
	$(COMPILE) $(GO) tool -modfile=tools/lint/go.mod staticcheck ./...
	$(COMPILE) $(GO) -C tools/lint run ./api api-additions.txt $(CURDIR) $(RELEASED:%=$(CURDIR)/.dev/released/%)
	$(COMPILE) $(GO) -C tools/lint run ./portable $(CURDIR) ./cmd/nomad-kubelet $(CLI_PLATFORMS)
	$(COMPILE) $(GO) -C tools/lint run ./portable -tests $(CURDIR) '$(PORTABLE)' darwin/arm64

# The source of a released commit, and its programs.
.PRECIOUS: .dev/released/%/go.mod
.dev/released/%/go.mod:
	@git cat-file -e '$*^{commit}' || { echo "commit $* is missing: run git fetch --unshallow" >&2; exit 1; }
	@mkdir -p .dev/released; new=$$(mktemp -d .dev/released/new-XXXX); \
	git archive $* | tar -xC $$new --exclude=tools; mv -T $$new $(@D) || rm -r $$new
.dev/released/%/bin/nomad-kubelet: .dev/released/%/go.mod
	$(COMPILE) $(GO) -C $(<D) build -buildvcs=false -ldflags "-s -w" -o bin/ ./cmd/...

CONCURRENT = $$(tools/test/concurrent.sh)
# These also have tests that cannot run with the race detector.
NOT_RACE = $$(grep -rl --include='*_test.go' '^//go:build !race' ./internal ./netbridge ./nomadprovider | xargs dirname)
.PHONY: test-unit unit-plain unit-race compile-race
test-unit: unit-plain unit-race ## Run all unit tests, also those that need third-party programs (as root)
unit-plain unit-race: programs network-programs packages bin/runsc bin/helm
# Each package has its own /run/nomad-kubelet, because a real agent mounts a file system there.
UNIT_TEST = $(TEST) -p 3 -exec $(CURDIR)/tools/test/apart.sh
unit-plain:
	$(COMPILE) $(UNIT_TEST) $$(printf '%s\n' $(UNIT) | grep -vxF "$$($(GO) list $(CONCURRENT))") $(NOT_RACE)
	$(COMPILE) $(GO) -C tools/lint test -vet=off ./...
# Some tests start their own program hundreds of times. By default, the race detector sleeps for a second at each exit.
unit-race:
	$(COMPILE) CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 $(UNIT_TEST) -race $(CONCURRENT)
compile-race:
	$(COMPILE) CGO_ENABLED=1 $(GO) list -race -test -export $(CONCURRENT) >/dev/null

# CONTRIBUTING.md says which test belongs into which of these lanes.
E2E_PARTS := e2e-alone e2e-quiet e2e-pods e2e-heavy e2e-long e2e-fleet e2e-clusters e2e-storage e2e-upgrade e2e-scale
e2e = PATH="$(CURDIR)/bin:$$PATH" tools/test/apart.sh $(call lanes,e2e,$1)
LAST_RELEASE := .dev/released/$(lastword $(RELEASED))/bin/nomad-kubelet

.PHONY: test-e2e $(E2E_PARTS) last-release
test-e2e: $(E2E_PARTS) ## Run the end-to-end tests with real components
$(E2E_PARTS): programs bin/runsc
e2e-alone:
	$(call e2e,$@)
e2e-quiet e2e-heavy e2e-long:
	$(call e2e,$@) -parallel 2
e2e-pods:
	$(call e2e,default) -parallel 5
e2e-fleet: storage-programs
e2e-fleet e2e-clusters:
	$(call e2e,$@) -shared=false -parallel 1
e2e-storage: storage-programs
	$(call e2e,$@) -shared=false -parallel 4
e2e-upgrade: last-release network-programs
	PATH="$(CURDIR)/bin:$$PATH" NETBRIDGE=$(CURDIR)/bin OLD_NETBRIDGE=$(CURDIR)/$(dir $(LAST_RELEASE))netbridge \
		tools/test/apart.sh $(call lanes,netbridge,$@)
	E2E_RELEASED=$(CURDIR)/$(LAST_RELEASE) $(call e2e,$@) -shared=false
last-release: $(LAST_RELEASE)
e2e-scale:
	$(call lanes,bench/scale,default)

# All components are written in Go, and these parts measure no memory. So trade memory for CPU time.
e2e-pods e2e-heavy e2e-long e2e-fleet e2e-clusters e2e-storage e2e-upgrade: export GOGC := 250
test-apps-short test-dev dev-install install-short install-steps: export GOGC := 250

# The runtime stays as it is, because it also runs inside containers. The next make build replaces the programs.
ROUNDS ?= 2
RACE_LANES ?= e2e-pods e2e-heavy e2e-long e2e-fleet e2e-clusters e2e-storage
RACES := $(CURDIR)/.dev/races
.PHONY: test-race
test-race: programs bin/runsc storage-programs ## Shuffle end-to-end tests, with the race detector (not in CI) [ROUNDS=2]
	$(COMPILE) CGO_ENABLED=1 $(GO) build -race -ldflags "-s -w -X main.version=$(VERSION)" -o bin/ \
		./cmd/nomad-kubelet ./cmd/nomad-kubelet-agent
	rm -rf $(RACES); mkdir -p $(RACES); code=0; for round in $$(seq $(ROUNDS)); do \
		GORACE='log_path=$(RACES)/report atexit_sleep_ms=0' \
		$(MAKE) -k -o programs $(RACE_LANES) TEST_FLAGS='-shuffle=on $(TEST_FLAGS)' || code=1; \
	done; ! grep -r '' $(RACES) && exit $$code

.PHONY: test-storage
test-storage: ## Run the tests of volumes with their long cases (as root, not in CI)
	@$(MAKE) --no-print-directory e2e-storage TEST_FLAGS=-long

.PHONY: test-dev dev-install
test-dev: programs bin/runsc ## Test nomad-kubelet dev: your own Nomad and Kubernetes, several clients
	$(call lanes,dev,default)
dev-install: programs
	$(call lanes,dev,$@)

.PHONY: test-prove
test-prove: programs bin/cni ## Run dev prove with Nomad as it is, and with a fault for each probe (as root, not in CI)
	$(call lanes,prove,default) -v

.PHONY: test-apps test-apps-short
test-apps: ## Install charts of PostgreSQL with Patroni, nginx and Redis, and disrupt them (as root)
test-apps-short: ## Only install Patroni, and turn off the client of its primary
test-apps-short: TEST_FLAGS = -run TestPatroni/death
test-apps test-apps-short: programs bin/helm
	tools/test/apart.sh $(call lanes,apps,default)

.PHONY: test-monitoring
test-monitoring: programs bin/metrics-server $(MONITORING) ## Test with Prometheus, OpenTelemetry and metrics-server
	$(call e2e,$@)

.PHONY: test-autoscale
test-autoscale: programs bin/autoscaler bin/prometheus ## Scale a pool with the Nomad Autoscaler (as root, not in CI)
	tools/test/apart.sh $(call lanes,autoscale,default) -v

.PHONY: test-outage
test-outage: programs ## Run the chaos test, and stop nomad-kubelet for five minutes (not in CI)
	PATH="$(CURDIR)/bin:$$PATH" E2E_RESTARTS=6 $(GO) test -count=1 -timeout 30m ./test/e2e -run TestChaos

CHAOS = $(call e2e,e2e-fleet) -shared=false -timeout 45m -v -long
.PHONY: test-chaos
test-chaos: programs storage-programs ## Break three Nomad clients and three servers for 30 minutes (not in CI) [E2E_SEED=NUMBER]
	E2E_FLEET_SECONDS=1800 $(CHAOS) -run 'TestFleet$$/(power_cut|late_Docker|chaos)'
	E2E_RESTORE_ROUNDS=3 $(CHAOS) -run TestFleetRestores

.PHONY: test-container container-image
test-container: programs bin/runsc ## Test dev up --container, and measure it (as root, not in CI)
	$(call lanes,container,default) -v
container-image: programs bin/runsc
	$(call lanes,container,$@)

.PHONY: test-host
test-host: container-image
test-host: programs ## Test a client with Debian 13, systemd and cgroup v2 in an emulated VM (as root, not in CI)
	$(call lanes,host,default) -timeout 90m -v

.PHONY: test-packages
test-packages: programs bin/runsc ## Test the .deb and the .rpm on a client with systemd (as root, not in CI)
	$(call lanes,packages,default)

.PHONY: test-cloud-init
test-cloud-init: programs ## Run a stock Debian in pods: cloud-init, exec, cp and suspend (as root, not in CI)
	$(call e2e,$@) -v

.PHONY: test-cni
test-cni: packages bin/cni ## Run the CNI CHECK of newer Nomad versions with current plugins (as root, not in CI)
	CNI_PLUGINS=$(CURDIR)/bin/cni $(TEST) -count=1 ./internal/client/reconnect -run TestCheck $(TEST_FLAGS)

bin/cni: tools/cni/go.mod
	@echo "Building the CNI plugins"
	@cd tools/cni && $(BUILD) -ldflags "-s -w -X $(CNI)/pkg/utils/buildversion.BuildVersion=$$($(GO) list -m -f \
		'{{.Version}}' $(CNI))" -o ../../$@.new/ tool $(PROGRESS)
	@rm -rf $@ && mv $@.new $@ && touch $@

.PHONY: dashboard
dashboard: programs $(MONITORING) ## Generate the dashboard, test it, and draw docs/dashboard.png from the test's data
	$(GO) -C tools/dashboard run . >$(DASHBOARD)
	PATH="$(CURDIR)/bin:$$PATH" $(GO) test -count=1 ./test/e2e -run TestMonitoring -panels=$(CURDIR)/bin/panels.json
	$(GO) -C tools/dashboard run ./draw <bin/panels.json >docs/dashboard.png

.PHONY: test-install test-consul test-recovery test-two-nomads test-clusters install-demo install-short install-steps
INSTALL_BINS := programs network-programs bin/helm bin/cyclonedx-gomod
test-install: $(INSTALL_BINS) ## Build a release, and follow docs/install.md
	$(call lanes,install,default install-demo install-steps)
install-short: $(INSTALL_BINS)
	$(call lanes,install,default)
test-two-nomads: ## Install a release for each of two Nomads, and lose one (as root, not in CI)
test-consul: ## Run the acceptance test with a Consul (as root, not in CI)
test-recovery: ## Follow docs/recovery.md on an installation (as root, not in CI)
# The demo has the time limits of a user's machine. So make test runs it while its emulated VM can get a core.
test-two-nomads test-consul test-recovery install-demo install-steps: $(INSTALL_BINS)
	$(call lanes,install,$@)
test-clusters: $(INSTALL_BINS)
test-clusters: bin/konnectivity-server ## Follow docs/install.md on an emulation of each platform (not in CI) [ONLY=gke]
	$(call lanes,install,$@) -timeout 60m $(if $(ONLY),-run TestPlatforms/$(ONLY))

FROM ?= $(RELEASED)
# The directory with the Kubernetes of the installation.
KUBE_BIN ?= bin/newest
.PHONY: test-upgrade
test-upgrade: $(filter $(KUBE_PROGRAMS:%=$(KUBE_BIN)/%),$(NEWEST_BINS))
test-upgrade: ## Install each released commit, and upgrade it (not in CI) [FROM=COMMIT KUBE_BIN=bin]
	@for commit in $(FROM); do $(MAKE) --no-print-directory upgrade-from FROM=$$commit; done

.PHONY: upgrade-from
upgrade-from: OLD = $(CURDIR)/.dev/released/$(FROM)/bin
upgrade-from: $(INSTALL_BINS) storage-programs .dev/released/$(firstword $(FROM))/bin/nomad-kubelet
	$(call lanes,install,$@) -from=$(FROM) -bin=$(KUBE_BIN)
	PATH="$(CURDIR)/bin:$$PATH" OLD_NETBRIDGE=$(OLD)/netbridge $(call lanes,netbridge,$@)
	E2E_RELEASED=$(OLD)/nomad-kubelet $(call e2e,$@ e2e-upgrade)

.PHONY: test-oldest
test-oldest: ## Run test-install with the oldest supported Kubernetes and with Helm 3 (not in CI)
	@$(GO) run ./tools/programs $(OLDEST_VERSIONS) $(addprefix bin/oldest/,$(KUBE_PROGRAMS) helm)
	@$(MAKE) --no-print-directory test-install TEST_FLAGS=-bin=bin/oldest

.PHONY: test-newest
test-newest: $(NEWEST_BINS) ## Run test-install with the newest Kubernetes, built from source (not in CI)
	@$(MAKE) --no-print-directory test-install TEST_FLAGS=-bin=bin/newest

.PHONY: test-burst
test-burst: programs network-programs storage-programs bin/promtool ## Run the tests of bursting (as root)
	$(call lanes,burst,default test-burst-short)

.PHONY: test-burst-short
test-burst-short: programs network-programs storage-programs ## Run only the main tests of bursting
	$(call lanes,burst,$@)

.PHONY: test-platforms
test-platforms: programs network-programs $(PLATFORMS) bin/fission bin/helm bin/runsc
test-platforms: ## Test KEDA, Knative, Kueue, Fission and agent-sandbox (not in CI)
	$(call lanes,burst,$@) -sandboxes

.PHONY: test-netbridge
test-netbridge: programs network-programs packages bin/runsc bin/flanneld ## Run the tests of the pod network (as root)
	PATH="$(CURDIR)/bin:$$PATH" $(call lanes,netbridge,default test-netbridge-short netbridge-alone)

.PHONY: test-netbridge-short netbridge-alone
test-netbridge-short: ## Run only the main tests of the pod network
test-netbridge-short netbridge-alone: programs network-programs bin/runsc
	PATH="$(CURDIR)/bin:$$PATH" NETBRIDGE=$(CURDIR)/bin $(call lanes,netbridge,$@)

.PHONY: bench
bench: programs bin/runsc ## Compare nomad-kubelet with Nomad alone (40 minutes; BENCH_FLAGS=-strict fails on missed goals)
	PATH="$(CURDIR)/bin:$$PATH" $(GO) test -count=1 -timeout 120m ./test/bench -run '^$$' -bench . $(BENCH_FLAGS)

.PHONY: bench-fleet
bench-fleet: programs ## Measure the loss and the drain of a Nomad client (as root, 2 minutes)
	$(GO) test -count=1 -timeout 20m ./test/bench/fleet -run '^$$' -bench . -benchtime 1x $(BENCH_FLAGS)

.PHONY: bench-autoscale
bench-autoscale: programs ## Measure the demand for clients, and the first pod of a new one (as root, 3 minutes)
	$(GO) test -count=1 -timeout 20m ./test/bench/autoscale -run '^$$' -bench . -benchtime 1x $(BENCH_FLAGS)

.PHONY: bench-move
bench-move: programs ## Compare the move of a claim with tar over TCP (as root, 8 minutes)
	$(GO) test -count=1 -timeout 20m ./test/bench/move -run '^$$' -bench . -benchtime 1x $(BENCH_FLAGS)

.PHONY: bench-vm-copy
bench-vm-copy: programs ## Compare kubectl cp with scp, into a Debian VM and out of it (as root, over 10 minutes)
	$(GO) test -count=1 -timeout 30m ./test/bench/vmcopy -run '^$$' -bench . -benchtime 1x $(BENCH_FLAGS)

NETWORK_MEMORY = $(GO) test -count=1 -timeout 20m ./test/bench/network -run '^$$' -bench Memory -benchtime 1x \
	-figures $(CURDIR)/.dev/bench-network-memory.json $(BENCH_FLAGS)
.PHONY: bench-memory
bench-memory: programs ## Run the agent and netbridge within the memory limits of their jobs (as root, 6 minutes)
	tools/test/apart.sh $(GO) test -count=1 -timeout 20m ./test/bench/memory -run '^$$' -bench . -benchtime 1x
	$(NETWORK_MEMORY)

.PHONY: bench-kubelet
bench-kubelet: storage-programs
bench-kubelet: programs network-programs ## Compare starts, streams and pgbench with a real kubelet (as root, over 30 minutes)
	$(GO) test -count=1 -timeout 90m ./test/bench/kubelet -run '^$$' -bench . -benchtime 1x $(BENCH_FLAGS)

.PHONY: bench-scale
bench-scale: programs ## Measure 100 simulated clients with 10,000 pods (as root, 27 minutes)
	$(GO) test -count=1 -timeout 60m ./test/bench/scale -run '^$$' -bench Scale -benchtime 1x $(BENCH_FLAGS)

.PHONY: bench-churn
bench-churn: programs ## Replace pods for an hour, and look for leaks (as root)
	$(GO) test -count=1 -timeout 90m ./test/bench/scale -run '^$$' -bench Churn -benchtime 1x $(BENCH_FLAGS)

.PHONY: bench-burst
bench-burst: programs network-programs ## Measure bursting (as root, 15 minutes)
	$(GO) test -count=1 -timeout 60m ./test/burst -run '^$$' -bench . -benchtime 1x $(BENCH_FLAGS)

.PHONY: bench-network
bench-network: programs network-programs ## Compare the pod network with others (as root, 15 minutes)
	PATH="$(CURDIR)/bin:$$PATH" $(GO) test -count=1 -timeout 30m ./test/bench/network -run '^$$' -bench . \
		-skip Memory $(BENCH_FLAGS)
	$(NETWORK_MEMORY)

# Run the specs of this SIG, for example node for [sig-node]. netpol selects the specs of NetworkPolicies.
SIG ?= node
# Run them on a virtual node (virtual), on a real kubelet for comparison (kubelet), or on both.
NODE ?= both
# The number of specs that run at the same time.
PROCS ?= 6
# FOCUS and SKIP are regular expressions of specs. They replace the default selection.
CONFORMANCE = $(GO) run ./test/conformance -sig=$(SIG) -node=$(NODE) -procs=$(PROCS) \
	$(if $(FOCUS),-focus='$(FOCUS)') $(if $(SKIP),-skip='$(SKIP)')
CONFORMANCE_BINS = programs suite $(if $(filter network netpol,$(SIG)),network-programs)

.PHONY: conformance
conformance: $(CONFORMANCE_BINS) ## Run the conformance suite [SIG=node FOCUS= SKIP= NODE=virtual|kubelet PROCS=6]
	$(CONFORMANCE)

.PHONY: conformance-serial
conformance-serial: programs suite ## Run its serial, slow and disruptive specs
	$(CONFORMANCE) -serial

.PHONY: conformance-short
conformance-short: NODE = virtual
conformance-short: programs suite ## Run a few specs on a virtual node, which must all pass (4 minutes)
	$(CONFORMANCE) -short

CLASS ?= nomad-host-volume shared
.PHONY: conformance-storage
conformance-storage: programs storage-programs suite-programs ## Run the external storage suite (as root) [CLASS= FOCUS=]
	code=0; for class in $(CLASS); do tools/test/apart.sh $(CONFORMANCE) -class=$$class || code=1; done; exit $$code

.PHONY: conformance-docs
conformance-docs: ## Write docs/conformance.md from the results in test/conformance/results
	$(GO) run ./test/conformance -docs

.PHONY: suite suite-programs
suite: suite-programs
	@$(MAKE) --no-print-directory -j2 $(NEWEST_BINS)
suite-programs:
	@mkdir -p bin
	@$(GO) build -ldflags "-s -w" -o bin/shellenv ./test/conformance/shellenv
	@$(MAKE) --no-print-directory -j2 $(SUITE_BINS)

# The plan of make test; tools/test/lanes.sh explains the notation. The first stage has the tests that a busy machine
# would disturb. In a stage, only one lane may have the shared cluster of test/e2e. Only one may have real kubelets
# (install, burst, netbridge), which kill each other's pods.
BACKGROUND := compile-race,last-release,lint
QUIET_STAGE := e2e-quiet,unit-plain,unit-race,e2e-scale test-netbridge-short,test-burst-short,install-demo
# The longest lanes come first. On two cores, more than three at a time only make each of them slower.
BUSY_STAGE := e2e-pods,e2e-heavy e2e-clusters e2e-fleet install-short e2e-storage test-dev e2e-upgrade
LANES ?= 3
LAST_STAGE := e2e-alone,netbridge-alone
# These do not fit into the 50 minutes of make test.
LONG_STAGE := install-steps e2e-long dev-install test-apps-short

.PHONY: test test-long
test: ## Run lint and all tests of CI (as root)
test: PLAN = '$(BACKGROUND)' '$(QUIET_STAGE)' '$(BUSY_STAGE)' '$(LAST_STAGE)'
test-long: ## Run the longest tests of the installation and of VMs (as root, not in CI)
test-long: PLAN = '' '$(LONG_STAGE)'
test test-long: programs
	@$(MAKE) --no-print-directory -j2 $(NET_BINS) bin/runsc bin/helm bin/cyclonedx-gomod bin/built/gotestsum \
		storage-programs packages
	@LANES=$(LANES) GOTEST='bin/built/gotestsum --format=testname --' \
		PART_MAKE='$(MAKE_COMMAND) --no-print-directory -o programs -o network-programs -o storage-programs -o packages' \
		tools/test/lanes.sh $(PLAN)

.PHONY: test-outside list-lanes
test-outside: ## Run all tests outside CI that have not passed on this commit, which takes many hours (as root)
	@MAKE='$(MAKE_COMMAND)' tools/test/outside.sh
# The GitHub workflow has a job for each of these.
list-lanes:
	@echo 'lint $(QUIET_STAGE) $(BUSY_STAGE) $(LAST_STAGE) $(LONG_STAGE)' | tr ' ,' '\n'

.PHONY: clean
clean: ## Delete bin and .dev; run make demo-down first
	rm -rf bin .dev

# NOMAD_PROGRAM=/usr/bin/nomad uses this program for the demo and the tests, until you delete the link.
.PHONY: $(PINNED)
$(PINNED):
ifdef NOMAD_PROGRAM
	@if [ $@ = bin/nomad ] && ! [ $@ -ef '$(NOMAD_PROGRAM)' ]; then \
		if [ -e $@ ] && ! [ -L $@ ]; then echo "$@ is not a link: delete it, or unset NOMAD_PROGRAM" >&2; exit 1; fi; \
		program=$$(realpath -e '$(NOMAD_PROGRAM)'); mkdir -p bin; ln -sf "$$program" $@; \
	fi
endif
	@$(COMPILE) $(GO) run ./tools/programs $@

OWN := $(shell for f in $(BUILT); do [ ! -e $$f ] || [[ $$(readlink $$f) = built/* ]] || echo $$f; done)
$(filter-out $(OWN),$(BUILT)): bin/%: bin/built/%
	@ln -sf built/$* $@

bin/built/consul: tools/consul/go.mod
	@echo "Building Consul $(CONSUL) (4 minutes without a cache)"
	@cd tools/consul && $(BUILD) -ldflags "-s -w -X github.com/hashicorp/consul/version.GitDescribe=$(CONSUL)" \
		-o ../../$@ github.com/hashicorp/consul $(PROGRESS)
	@touch $@

KUBE_PARTS = $(subst ., ,$(KUBE:v%=%))
KUBE_LDFLAGS = $(foreach p,k8s.io/component-base/version k8s.io/client-go/pkg/version,\
	-X $p.gitVersion=$(KUBE) -X $p.gitTreeState=clean \
	-X $p.gitMajor=$(word 1,$(KUBE_PARTS)) -X $p.gitMinor=$(word 2,$(KUBE_PARTS)))

# One go build for all of them, so that shared packages are compiled only once.
$(NEWEST_BINS) &: tools/kubernetes/go.mod
	@echo "Building Kubernetes $(KUBE) (10 minutes without a cache)"
	@cd tools/kubernetes && $(BUILD) -ldflags "-s -w $(KUBE_LDFLAGS)" \
		-o ../../bin/newest/ $(KUBE_PROGRAMS:%=k8s.io/kubernetes/cmd/%) $(PROGRESS)
	@touch $(NEWEST_BINS)

bin/built/metrics-server: tools/metrics-server/go.mod
	@echo "Building metrics-server $(METRICS_SERVER) (4 minutes without a cache)"
	@cd tools/metrics-server && $(GO) build -v \
		-ldflags "-s -w -X k8s.io/client-go/pkg/version.gitVersion=$(METRICS_SERVER)" \
		-o ../../$@ sigs.k8s.io/metrics-server/cmd/metrics-server $(PROGRESS)
	@touch $@

# Without optimizations, they compile faster. make would take the directory of an interrupted build as up to date.
$(PLATFORMS) bin/autoscaler: bin/%: tools/%/go.mod
	@echo "Building $* (up to 15 minutes without a cache)"
	@cd tools/$* && $(BUILD) -gcflags "all=-N -l -dwarf=false" -ldflags "-s -w" -o ../../$@.new/ tool $(PROGRESS)
	@rm -rf $@ && mv $@.new $@ && touch $@

bin/autoscaler: tools/autoscaler/devclients/main.go

# It has our flags and our versions of Kubernetes' libraries, so most of its packages are already compiled.
bin/fission: tools/fission/go.mod tools/fission/environment/main.go
	@echo "Building Fission (4 minutes without a cache)"
	@cd tools/fission && $(BUILD) -ldflags "-s -w" -o ../../$@.new/ tool $(PROGRESS)
	@rm -rf $@ && mv $@.new $@ && touch $@

bin/built/cyclonedx-gomod bin/built/otelcol: bin/built/%: tools/%/go.mod
	@echo "Building $* (up to 4 minutes without a cache)"
	@cd tools/$* && $(BUILD) -gcflags "all=-N -l -dwarf=false" -ldflags "-s -w" -o ../../bin/built/ tool $(PROGRESS)
	@touch $@

bin/konnectivity-server: tools/konnectivity/go.mod
	@echo "Building apiserver-network-proxy (2 minutes without a cache)"
	@cd tools/konnectivity && for p in agent server; do $(BUILD) -ldflags "-s -w" -o ../../bin/konnectivity-$$p \
		sigs.k8s.io/apiserver-network-proxy/cmd/$$p $(PROGRESS); done
	@touch $@

# Debian's package has no service discovery for Kubernetes.
bin/built/prometheus bin/built/promtool &: tools/prometheus/go.mod
	@echo "Building Prometheus (4 minutes without a cache)"
	@cd tools/prometheus && $(BUILD) -tags remove_all_sd,enable_kubernetes_sd -gcflags "all=-N -l -dwarf=false" \
		-ldflags "-s -w" -o ../../bin/built/ tool $(PROGRESS)
	@touch bin/built/prometheus bin/built/promtool

bin/monitoring-crds:
	@dir=$$($(GO) mod download -json $(PROMETHEUS_OPERATOR) | awk -F '"' '$$2 == "Dir" { print $$4 }'); \
	install -Dm644 -t $@ "$$dir"/example/prometheus-operator-crd/*_{podmonitors,prometheusrules,scrapeconfigs}.yaml

# gVisor does not support this build. It is only for the demo and the tests.
bin/built/runsc: tools/runsc/go.mod
	@echo "Building gVisor's runsc (1 minute without a cache)"
	@cd tools/runsc && $(BUILD) -ldflags "-s -w" -o ../../$@ gvisor.dev/gvisor/runsc $(PROGRESS)
	@touch $@

# It gets no link in bin. With the pod network, Nomad runs each program there as a CNI plugin.
bin/built/gotestsum: tools/gotestsum/go.mod
	@cd tools/gotestsum && $(BUILD) -ldflags "-s -w" -o ../../bin/built/ tool $(PROGRESS)
	@touch $@

# flannel's UDP backend requires cgo. This is not the latest release, because the module proxy lacks a dependency of it.
bin/built/flanneld: tools/flannel/go.mod
	@echo "Building flannel (5 minutes without a cache)"
	@cd tools/flannel && CGO_ENABLED=1 $(BUILD) -ldflags "-s -w" \
		-o ../../$@ github.com/flannel-io/flannel $(PROGRESS)
	@touch $@

bin/agnhost: tools/kubernetes/go.mod
	@echo "Building agnhost"
	@cd tools/kubernetes && $(BUILD) -o ../../$@ k8s.io/kubernetes/test/images/agnhost $(PROGRESS)
	@touch $@

bin/ginkgo: tools/kubernetes/go.mod
	@echo "Building ginkgo"
	@cd tools/kubernetes && $(BUILD) -o ../../$@ github.com/onsi/ginkgo/v2/ginkgo $(PROGRESS)
	@touch $@

bin/e2e.test: tools/kubernetes/go.mod
	@echo "Building e2e.test $(KUBE) (3 minutes)"
	@cd tools/kubernetes && $(COMPILE) $(GO) test -c -vet=off -v -ldflags "-s -w $(KUBE_LDFLAGS)" \
		-o ../../$@ k8s.io/kubernetes/test/e2e $(PROGRESS)
	@touch $@

bin/nonewprivs: tools/kubernetes/go.mod
	@echo "Building nonewprivs"
	@cd tools/kubernetes && $(GO) build -o ../../$@ k8s.io/kubernetes/test/images/nonewprivs
	@touch $@

# The only program in the suite's images that is written in C.
bin/pause: tools/kubernetes/go.mod
	@echo "Building pause"
	@mkdir -p bin
	@source=$$(cd tools/kubernetes && $(GO) list -mod=mod -m -f '{{.Dir}}' k8s.io/kubernetes); \
	$(CC) -Os -static -DVERSION=3.10.1 -o $@ "$$source/build/pause/linux/pause.c"
	@touch $@

-include tools/docker/docker.mk
