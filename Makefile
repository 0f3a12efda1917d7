# nomad-kubelet. `make help` lists the targets.

SHELL := bash
.SHELLFLAGS := -o pipefail -ec
.DELETE_ON_ERROR:
.DEFAULT_GOAL := help

VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
GO ?= go
# The same setting for programs, tests and checks, so that shared packages are compiled only once.
export CGO_ENABLED := 0

# Third-party programs. The modules in tools/ pin their versions. Without symbols, linking takes half the time.
# For the demo:
DEMO_BINS := bin/etcd bin/nomad bin/kube-apiserver bin/kube-controller-manager bin/kube-scheduler bin/kubectl
# Also for the demo with the pod network:
NET_BINS := bin/consul bin/kubelet bin/kube-proxy bin/coredns
# For some of the tests:
TEST_BINS := $(NET_BINS) bin/flanneld bin/e2e.test bin/ginkgo bin/agnhost bin/nonewprivs bin/pause bin/metrics-server
# For the conformance suite, in addition to DEMO_BINS. With NODE=kubelet or both, it also needs bin/kubelet.
SUITE_BINS := bin/e2e.test bin/ginkgo bin/agnhost bin/nonewprivs bin/pause
# For TestMonitoring.
MONITORING := bin/helm bin/otelcol bin/prometheus bin/promtool bin/monitoring-crds
# For test-platforms. Each is a directory with the tools of its go.mod.
PLATFORMS := bin/keda bin/knative bin/kueue

KUBE := v1.37.2
OLDEST_KUBE := v1.35.4
NOMAD := 1.6.3
CONSUL := 1.14.11
METRICS_SERVER := v0.8.0
PROMETHEUS_OPERATOR := github.com/prometheus-operator/prometheus-operator@v0.94.2
DASHBOARD := deploy/kubernetes/monitoring/dashboard.json

# The packages that test-unit also tests with the race detector.
CONCURRENT := ./nomadprovider/pods ./nomadprovider/probes ./nomadprovider/podruns ./nomadprovider/lifecycle \
	./nomadprovider/allocs ./nomadprovider/projection ./nomadprovider/vm ./nomadprovider/vmimage \
	./nomadprovider/agent ./nomadprovider/agents ./internal/nomadstream ./netbridge/registry ./netbridge/resolver \
	./netbridge/consulwatch ./nomadprovider/hostvolumes

# Prints one line for each 100 packages that go build -v compiles.
PROGRESS = 2>&1 | awk ' \
	/^[^ \t]+$$/ { if (++n % 100 == 0) { print "    " n " packages compiled"; fflush() } next } \
	/^go: downloading/ { if (++d % 50 == 0) { print "    " d " modules downloaded"; fflush() } next } \
	{ print; fflush() }'

.PHONY: help
help: ## Show this list
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  make %-18s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)
	@echo "  make bin/NAME           Build one third-party program: $(notdir $(DEMO_BINS) $(TEST_BINS))"

.PHONY: build
build: ## Build the project's own programs into bin/
	@mkdir -p bin
	$(GO) build -ldflags "-X main.version=$(VERSION)" -o bin/nomad-kubelet ./cmd/nomad-kubelet
	$(GO) build -ldflags "-s -w" -o bin/nomad-kubelet-runtime ./cmd/nomad-kubelet-runtime
	$(GO) build -ldflags "-s -w -X main.version=$(VERSION)" -o bin/nomad-kubelet-agent ./cmd/nomad-kubelet-agent
	$(GO) build -ldflags "-X main.version=$(VERSION)" -o bin/netbridge ./cmd/netbridge
	$(GO) build -ldflags "-s -w -X main.version=$(VERSION)" -o bin/netbridge-ipam ./cmd/netbridge-ipam

# The repository of the image. The chart uses it by default. PUSH=1 pushes the image there.
IMAGE ?= nomad-kubelet
ARCHS ?= amd64 arm64
DIST ?= dist
RELEASE_FLAGS ?= -trimpath

.PHONY: release
release: bin/helm bin/cyclonedx-gomod ## Build programs, image and chart into dist/ [VERSION=v0.1.0 IMAGE= PUSH=1]
	@$(foreach v,VERSION IMAGE PUSH ARCHS DIST RELEASE_FLAGS,$v='$($v)') tools/release/release.sh

.PHONY: third-party
third-party: $(DEMO_BINS) ## Build the third-party programs of the demo into bin/

# Build two programs at a time, because linking and some large packages use only one core.
.PHONY: programs
programs:
	@$(MAKE) --no-print-directory -j2 $(DEMO_BINS) build

.PHONY: demo
demo: programs $(if $(NET),network-programs) ## Start a local cluster and run the examples [NET=1: with the pod network]
	bin/nomad-kubelet dev demo --bin-dir bin $(if $(NET),--pod-network)

.PHONY: network-programs
network-programs:
	@$(MAKE) --no-print-directory -j2 $(NET_BINS)

.PHONY: demo-down
demo-down: build ## Stop the demo, and delete everything except its cache and logs
	bin/nomad-kubelet dev down

.PHONY: lint
lint: ## Check licences, documentation, formatting, go vet, staticcheck
	@tools/lint/licences.sh
	@tools/lint/docs.sh
	@tools/lint/words.sh
	@bad=$$(gofmt -l $$(git ls-files '*.go' 2>/dev/null | grep . || find . -name '*.go' -not -path './.dev/*')); \
	if [ -n "$$bad" ]; then echo "Not formatted, run gofmt -w:"; echo "$$bad"; exit 1; fi
	@$(GO) -C tools/dashboard run . | cmp - $(DASHBOARD) || { echo "Run make dashboard"; exit 1; }
	$(GO) vet ./...
	$(GO) tool -modfile=tools/lint/go.mod staticcheck ./...

.PHONY: test-unit
test-unit: ## Run the unit tests
	$(GO) test $$($(GO) list ./... | grep -vE '/test/(bench|burst|e2e|install|netbridge)')
	CGO_ENABLED=1 $(GO) test -race $(CONCURRENT)

# These end-to-end tests require more third-party programs, which take long to build.
MONITORING_TESTS := ^Test(AlertRules|Autoscaling|Monitoring)$$

.PHONY: test-e2e
test-e2e: programs ## Run the end-to-end tests with real components
	PATH="$(CURDIR)/bin:$$PATH" $(GO) test -count=1 -timeout 60m ./test/e2e -skip '$(MONITORING_TESTS)'

.PHONY: test-monitoring
test-monitoring: programs bin/metrics-server $(MONITORING) ## Test with Prometheus, OpenTelemetry and metrics-server
	PATH="$(CURDIR)/bin:$$PATH" $(GO) test -count=1 -timeout 30m ./test/e2e -run '$(MONITORING_TESTS)'

.PHONY: test-outage
test-outage: programs ## Run the chaos test, and stop nomad-kubelet for five minutes (not in CI)
	PATH="$(CURDIR)/bin:$$PATH" E2E_RESTARTS=6 $(GO) test -count=1 -timeout 30m ./test/e2e -run TestChaos

.PHONY: dashboard
dashboard: programs $(MONITORING) ## Generate the dashboard, test it, and draw docs/dashboard.png from the test's data
	$(GO) -C tools/dashboard run . >$(DASHBOARD)
	PATH="$(CURDIR)/bin:$$PATH" $(GO) test -count=1 ./test/e2e -run TestMonitoring -panels=$(CURDIR)/bin/panels.json
	$(GO) -C tools/dashboard run ./draw <bin/panels.json >docs/dashboard.png

.PHONY: test-install
test-install: programs network-programs bin/helm bin/cyclonedx-gomod ## Build a release, and follow docs/install.md
	$(GO) test -count=1 -timeout 30m ./test/install $(INSTALL_FLAGS)

FROM ?= HEAD~1
.PHONY: test-upgrade
test-upgrade: ## Install an earlier commit, and upgrade it (not in CI) [FROM=HEAD~1]
	@$(MAKE) --no-print-directory test-install INSTALL_FLAGS='-run TestUpgradeFrom -from=$(FROM)'

.PHONY: test-oldest
test-oldest: bin/oldest ## Run test-install with the oldest supported Kubernetes (not in CI)
	@$(MAKE) --no-print-directory test-install INSTALL_FLAGS=-bin=bin/oldest

.PHONY: test-burst
test-burst: programs network-programs bin/promtool ## Run the tests of bursting (as root)
	$(GO) test -count=1 -timeout 30m ./test/burst -skip TestPlatform

.PHONY: test-burst-short
test-burst-short: programs network-programs bin/promtool ## Run only the main tests of bursting
	$(GO) test -count=1 -timeout 20m ./test/burst -run 'Test(Pages|Limits|Refusals|Admission|Cost|NeverMoved|Killed)'

.PHONY: test-platforms
test-platforms: programs network-programs $(PLATFORMS) ## Test bursting with KEDA, Knative and Kueue (not in CI)
	$(GO) test -count=1 -timeout 30m ./test/burst -run TestPlatform

.PHONY: test-netbridge
test-netbridge: programs network-programs bin/flanneld ## Run the tests of the pod network (as root)
	PATH="$(CURDIR)/bin:$$PATH" $(GO) test -count=1 -timeout 30m ./netbridge/... ./test/netbridge

.PHONY: test-netbridge-short
test-netbridge-short: programs network-programs ## Run only the main tests of the pod network
	PATH="$(CURDIR)/bin:$$PATH" $(GO) test -count=1 -timeout 20m ./test/netbridge \
		-run 'Test(Netbridge|Demo|Spoof|NodeT|Taken)'

.PHONY: bench
bench: programs ## Compare nomad-kubelet with Nomad alone (40 minutes; BENCH_FLAGS=-strict fails on missed goals)
	PATH="$(CURDIR)/bin:$$PATH" $(GO) test -count=1 -timeout 120m ./test/bench -run '^$$' -bench . $(BENCH_FLAGS)

.PHONY: bench-burst
bench-burst: programs network-programs ## Measure bursting (as root, 15 minutes)
	$(GO) test -count=1 -timeout 60m ./test/burst -run '^$$' -bench . -benchtime 1x $(BENCH_FLAGS)

.PHONY: bench-network
bench-network: programs network-programs ## Compare the pod network with others (as root, 10 minutes)
	PATH="$(CURDIR)/bin:$$PATH" $(GO) test -count=1 -timeout 20m ./test/bench/network -run '^$$' -bench . $(BENCH_FLAGS)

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

.PHONY: conformance-docs
conformance-docs: ## Write docs/conformance.md from the results in test/conformance/results
	$(GO) run ./test/conformance -docs

.PHONY: suite
suite:
	@mkdir -p bin
	@$(GO) build -ldflags "-s -w" -o bin/shellenv ./test/conformance/shellenv
	@$(MAKE) --no-print-directory -j2 $(SUITE_BINS) $(if $(filter virtual,$(NODE)),,bin/kubelet)

.PHONY: test
test: lint test-unit test-e2e ## Run lint, the unit tests and the end-to-end tests

.PHONY: test-long
test-long: ## Run the main tests of installation, monitoring, bursting, the pod network and conformance
	@$(MAKE) --no-print-directory test-install test-monitoring test-burst-short test-netbridge-short conformance-short

.PHONY: clean
clean: ## Delete bin and .dev; run make demo-down first
	rm -rf bin .dev

bin/etcd: tools/etcd/go.mod
	@echo "Building etcd (30 seconds without a cache)"
	@cd tools/etcd && $(GO) build -v -ldflags "-s -w" -o ../../bin/etcd go.etcd.io/etcd/server/v3 $(PROGRESS)
	@touch $@

# NOMAD_PROGRAM=/usr/bin/nomad uses this program for the demo and the tests.
ifdef NOMAD_PROGRAM
.PHONY: bin/nomad
bin/nomad:
	@mkdir -p bin && ln -sf "$$(realpath $(NOMAD_PROGRAM))" $@
else
# Nomad's exec driver requires cgo.
NOMAD_LDFLAGS := $(foreach v,Version=$(NOMAD) VersionPrerelease=,-X github.com/hashicorp/nomad/version.$v)
bin/nomad: tools/nomad/go.mod
	@rm -f $@
	@echo "Building Nomad $(NOMAD) (4 minutes without a cache)"
	@cd tools/nomad && CGO_ENABLED=1 $(GO) build -v -ldflags "-s -w $(NOMAD_LDFLAGS)" \
		-o ../../bin/nomad github.com/hashicorp/nomad $(PROGRESS)
	@touch $@
endif

bin/consul: tools/consul/go.mod
	@echo "Building Consul $(CONSUL) (4 minutes without a cache)"
	@cd tools/consul && $(GO) build -v -ldflags "-X github.com/hashicorp/consul/version.GitDescribe=$(CONSUL)" \
		-o ../../bin/consul github.com/hashicorp/consul $(PROGRESS)
	@touch $@

KUBE_PARTS = $(subst ., ,$(KUBE:v%=%))
KUBE_LDFLAGS = $(foreach p,k8s.io/component-base/version k8s.io/client-go/pkg/version,\
	-X $p.gitVersion=$(KUBE) -X $p.gitTreeState=clean \
	-X $p.gitMajor=$(word 1,$(KUBE_PARTS)) -X $p.gitMinor=$(word 2,$(KUBE_PARTS)))

# One go build for all of them, so that shared packages are compiled only once.
KUBE_DEMO := kube-apiserver kube-controller-manager kube-scheduler kubectl
$(KUBE_DEMO:%=bin/%) &: tools/kubernetes/go.mod
	@echo "Building $(KUBE_DEMO) $(KUBE) (5 minutes without a cache)"
	@cd tools/kubernetes && $(GO) build -v -ldflags "-s -w $(KUBE_LDFLAGS)" \
		-o ../../bin/ $(KUBE_DEMO:%=k8s.io/kubernetes/cmd/%) $(PROGRESS)
	@touch $(KUBE_DEMO:%=bin/%)

bin/kubelet bin/kube-proxy: tools/kubernetes/go.mod
	@echo "Building $(@F) $(KUBE) (2 minutes without a cache)"
	@cd tools/kubernetes && $(GO) build -v -ldflags "-s -w $(KUBE_LDFLAGS)" \
		-o ../../$@ k8s.io/kubernetes/cmd/$(@F) $(PROGRESS)
	@touch $@

bin/oldest: KUBE = $(OLDEST_KUBE)
bin/oldest: tools/kubernetes-oldest/go.mod
	@echo "Building Kubernetes $(KUBE) (15 minutes without a cache)"
	@cd tools/kubernetes-oldest && $(GO) build -v -ldflags "-s -w $(KUBE_LDFLAGS)" -o ../../$@/ \
		k8s.io/kubernetes/cmd/kube{-apiserver,-controller-manager,-scheduler,let,-proxy} $(PROGRESS)
	@touch $@

bin/metrics-server: tools/metrics-server/go.mod
	@echo "Building metrics-server $(METRICS_SERVER) (4 minutes without a cache)"
	@cd tools/metrics-server && $(GO) build -v \
		-ldflags "-s -w -X k8s.io/client-go/pkg/version.gitVersion=$(METRICS_SERVER)" \
		-o ../../bin/metrics-server sigs.k8s.io/metrics-server/cmd/metrics-server $(PROGRESS)
	@touch $@

# Without optimizations, they compile faster.
$(PLATFORMS): bin/%: tools/%/go.mod
	@echo "Building $* (up to 15 minutes without a cache)"
	@cd tools/$* && $(GO) build -v -gcflags "all=-N -l -dwarf=false" -ldflags "-s -w" -o ../../$@/ tool $(PROGRESS)
	@touch $@

bin/helm bin/cyclonedx-gomod bin/otelcol: bin/%: tools/%/go.mod
	@echo "Building $* (up to 4 minutes without a cache)"
	@cd tools/$* && $(GO) build -v -gcflags "all=-N -l -dwarf=false" -ldflags "-s -w" -o ../../bin/ tool $(PROGRESS)
	@touch $@

# Debian's package has no service discovery for Kubernetes.
bin/prometheus bin/promtool &: tools/prometheus/go.mod
	@echo "Building Prometheus (4 minutes without a cache)"
	@cd tools/prometheus && $(GO) build -v -tags remove_all_sd,enable_kubernetes_sd -gcflags "all=-N -l -dwarf=false" \
		-ldflags "-s -w" -o ../../bin/ tool $(PROGRESS)
	@touch bin/prometheus bin/promtool

bin/monitoring-crds:
	@dir=$$($(GO) mod download -json $(PROMETHEUS_OPERATOR) | awk -F '"' '$$2 == "Dir" { print $$4 }'); \
	install -Dm644 -t $@ "$$dir"/example/prometheus-operator-crd/*_{podmonitors,prometheusrules,scrapeconfigs}.yaml

bin/coredns: tools/coredns/go.mod tools/coredns/main.go
	@echo "Building CoreDNS (2 minutes without a cache)"
	@cd tools/coredns && $(GO) build -v -ldflags "-s -w" -o ../../bin/coredns . $(PROGRESS)
	@touch $@

# flannel's UDP backend requires cgo. This is not the latest release, because the module proxy lacks a dependency of it.
bin/flanneld: tools/flannel/go.mod
	@echo "Building flannel (5 minutes without a cache)"
	@cd tools/flannel && CGO_ENABLED=1 $(GO) build -v -ldflags "-s -w" \
		-o ../../$@ github.com/flannel-io/flannel $(PROGRESS)
	@touch $@

bin/agnhost: tools/kubernetes/go.mod
	@echo "Building agnhost"
	@cd tools/kubernetes && $(GO) build -v -o ../../$@ k8s.io/kubernetes/test/images/agnhost $(PROGRESS)
	@touch $@

bin/ginkgo: tools/kubernetes/go.mod
	@echo "Building ginkgo"
	@cd tools/kubernetes && $(GO) build -v -o ../../$@ github.com/onsi/ginkgo/v2/ginkgo $(PROGRESS)
	@touch $@

bin/e2e.test: tools/kubernetes/go.mod
	@echo "Building e2e.test $(KUBE) (3 minutes)"
	@cd tools/kubernetes && $(GO) test -c -vet=off -v -ldflags "-s -w $(KUBE_LDFLAGS)" \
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
