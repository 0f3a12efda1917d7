# Parts of the tests, and tests outside CI

# make lint runs go vet, so the tests need not.
GOTEST ?= $(GO) test
TEST = $(GOTEST) -vet=off
# With this, tests may install packages and start clusters, and fail if something is missing (internal/testing/need).
export TEST_EVERYTHING := 1
# The factor for the time limits of waits.
PATIENCE ?= 3
# This keeps a command with clusters away from the state of other clusters, and its packets on the machine.
APART := tools/test/fence.sh tools/test/apart.sh
# $(call lanes,PACKAGE,LANE...) runs the tests of a package that are in these lanes.
lanes = $(APART) tools/test/lane.sh test/$1 '$2' $(TEST) -count=1 -timeout 40m ./test/$1 -patience=$(PATIENCE) \
	-run {} $(TEST_FLAGS)

# Programs and data that work with these commits must work with all later ones (docs/reference/compatibility.md).
RELEASED := 4a4fb34 070bbc32 dff97a3a 225e771f f51d8890
DASHBOARD := deploy/kubernetes/monitoring/dashboard.json

# The packages that make check covers on macOS.
PORTABLE := ./translate/... ./internal/cluster/... ./internal/config/... ./internal/contract/... \
	./cmd/nomad-kubelet ./internal/cli/dryrun $(addprefix ./nomadprovider/,allocs burst devtest pods projection)

# It is a module of its own. As a list of files, it is checked against this checkout.
EXAMPLE := examples/go-test/*.go

UNIT = $$($(GO) list ./... | grep -vE '/test/(apps|autoscale|bench/|burst|container|dev|e2e|host|install|netbridge|packages|prove)')
LINUX = $(filter linux,$(shell $(GO) env GOOS))

.PHONY: lint-quick
lint-quick:
	@tools/lint/licences.sh
	@tools/lint/docs.sh
	@tools/lint/words.sh
	@$(GO) -C tools/lint run ./methods large-types.txt $(CURDIR)
	@bad=$$(gofmt -l $$(git ls-files '*.go' 2>/dev/null | grep . || find . -name '*.go' -not -path './.dev/*')); \
	if [ -n "$$bad" ]; then echo "Not formatted, run gofmt -w:"; echo "$$bad"; exit 1; fi
	$(COMPILE) $(GO) vet $(if $(LINUX),./...,$(PORTABLE))
	$(COMPILE) $(GO) vet $(EXAMPLE)

.PHONY: lint-slow
lint-slow: export GOMEMLIMIT := 5GiB
# The API of the last release has passed against those before it.
lint-slow: .dev/released/$(lastword $(RELEASED))/go.mod
	@$(GO) -C tools/dashboard run . | cmp - $(DASHBOARD) || { echo "Run make dashboard"; exit 1; }
	$(COMPILE) $(GO) tool -modfile=tools/lint/go.mod staticcheck ./...
	$(COMPILE) $(GO) tool -modfile=tools/lint/go.mod staticcheck $(EXAMPLE)
	$(COMPILE) $(GO) -C tools/lint run ./api api-additions.txt $(CURDIR) $(CURDIR)/$(<D)
	$(COMPILE) $(GO) -C tools/lint run ./portable $(CURDIR) ./cmd/nomad-kubelet $(CLI_PLATFORMS)
	$(COMPILE) $(GO) -C tools/lint run ./portable -tests $(CURDIR) '$(PORTABLE)' darwin/arm64

# With these flags, the parts of test/e2e link their program only once.
KEEP_E2E := -o bin/built/e2e.test -ldflags '-s -w'

# The Debian packages that unit tests need. The end-to-end tests install them at their start.
.PHONY: packages
packages:
	@$(GO) test -vet=off -count=1 ./test/e2e $(KEEP_E2E) -shared=false -run '^$$'

# The source of a released commit, and its programs.
.PRECIOUS: .dev/released/%/go.mod
.dev/released/%/go.mod:
	@git cat-file -e '$*^{commit}' || { echo "commit $* is missing: run git fetch --unshallow" >&2; exit 1; }
	@mkdir -p .dev/released; new=$$(mktemp -d .dev/released/new-XXXX); \
	git archive $* | tar -xC $$new --exclude=tools; mv -T $$new $(@D) || rm -r $$new
.dev/released/%/bin/nomad-kubelet: .dev/released/%/go.mod
	$(COMPILE) $(GO) -C $(<D) build -buildvcs=false -ldflags "-s -w" -o bin/ ./cmd/...

CONCURRENT = $$(tools/test/concurrent.sh | tools/test/area.sh)
# The tests in these files cannot run with the race detector, unlike the rest of their packages.
NOT_RACE = $(shell grep -rl --include='*_test.go' '^//go:build !race' ./internal ./netbridge ./nomadprovider | \
	AREA=$(AREA) tools/test/area.sh)
.PHONY: test-unit unit-plain unit-race compile-race
test-unit: unit-plain unit-race ## Run all unit tests, also those that need third-party programs (as root)
unit-plain unit-race: programs network-programs packages bin/runsc bin/helm kubernetes-source
# A test compares a rule that we copy with the source of the newest Kubernetes.
.PHONY: kubernetes-source
kubernetes-source:
	@$(GO) -C tools/kubernetes mod download k8s.io/kubernetes
# Each package has its own /run/nomad-kubelet, because a real agent mounts a file system there.
UNIT_TEST = $(TEST) -p 3 -exec $(CURDIR)/tools/test/apart.sh
unit-plain:
	set -- $$(printf '%s\n' $(UNIT) | grep -vxF "$$($(GO) list $(CONCURRENT))" | tools/test/area.sh); \
		[ $$# = 0 ] || $(COMPILE) $(UNIT_TEST) "$$@"
	$(if $(NOT_RACE),$(COMPILE) $(UNIT_TEST) $(sort $(dir $(NOT_RACE))) \
		-run "^($$(grep -ohP '^func \KTest\w+' $(NOT_RACE) | paste -sd '|'))$$")
	$(COMPILE) $(GO) -C tools/lint test -vet=off ./...
# Some tests start their own program hundreds of times. By default, the race detector sleeps for a second at each exit.
unit-race:
	$(COMPILE) CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 $(UNIT_TEST) -race $(CONCURRENT)
compile-race:
	$(COMPILE) CGO_ENABLED=1 $(GO) list -race -test -export $(CONCURRENT) >/dev/null

# CONTRIBUTING.md says which test belongs into which of these lanes.
E2E_PARTS := e2e-alone e2e-quiet e2e-pods e2e-heavy e2e-long e2e-fleet e2e-clusters e2e-storage e2e-upgrade e2e-scale
e2e = PATH="$(CURDIR)/bin:$$PATH" $(call lanes,e2e,$1) $(KEEP_E2E)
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
		$(call lanes,netbridge,$@)
	E2E_RELEASED=$(CURDIR)/$(LAST_RELEASE) $(call e2e,$@) -shared=false
last-release: $(LAST_RELEASE)
e2e-scale:
	$(call lanes,bench/scale,default)

# All components are written in Go, and these parts measure no memory. So trade memory for CPU time.
e2e-pods e2e-heavy e2e-long e2e-fleet e2e-clusters e2e-storage e2e-upgrade: export GOGC := 250
test-apps-short test-dev dev-install install-short install-steps install-sharing: export GOGC := 250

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

.PHONY: test-speed
test-speed: export TEST_SPEED := 1
test-speed: ## Compare the times that tests of CI only log with their limits, on an idle machine (as root, not in CI)
test-speed: programs network-programs storage-programs packages bin/runsc
	$(UNIT_TEST) -p 1 $$(grep -rl --include='*_test.go' internal/testing/speed ./internal ./netbridge ./nomadprovider | xargs dirname)
	$(call e2e,$@) -parallel 1
	PATH="$(CURDIR)/bin:$$PATH" NETBRIDGE=$(CURDIR)/bin $(call lanes,netbridge,$@)
	$(call lanes,burst,$@)

FUZZ ?= .
FUZZ_TIME ?= 5m
FUZZ_MIB ?= 2048
.PHONY: fuzz
fuzz: ## Run each fuzz target under a memory cap (as root, not in CI) [FUZZ=PATTERN FUZZ_TIME=5m FUZZ_MIB=2048]
	@tools/test/fuzz.sh '$(FUZZ)' $(FUZZ_MIB) $(GO) test -vet=off -fuzztime $(FUZZ_TIME) $(TEST_FLAGS)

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
	$(call lanes,apps,default)

.PHONY: test-monitoring
test-monitoring: programs bin/metrics-server $(MONITORING) ## Test with Prometheus, OpenTelemetry and metrics-server
	$(call e2e,$@)

.PHONY: test-autoscale
test-autoscale: programs bin/runsc bin/autoscaler bin/prometheus ## Scale a pool with the Nomad Autoscaler (as root, not in CI)
	$(call lanes,autoscale,default) -v

.PHONY: test-outage
test-outage: programs ## Run the chaos test, and stop nomad-kubelet for five minutes (not in CI)
	PATH="$(CURDIR)/bin:$$PATH" E2E_RESTARTS=6 $(APART) $(GO) test -count=1 -timeout 30m ./test/e2e -run TestChaos

CHAOS = $(call e2e,e2e-fleet) -shared=false -timeout 45m -v -long
.PHONY: test-chaos
test-chaos: programs storage-programs ## Break three Nomad clients and three servers for 45 minutes (not in CI) [E2E_SEED=NUMBER]
	E2E_FLEET_SECONDS=1800 $(CHAOS) -run 'TestFleet$$/(power_cut|late_Docker|chaos)'
	E2E_FLEET_SECONDS=900 $(CHAOS) -run 'TestFleet$$/(early_deletions|chaos)' -pod-network
	E2E_RESTORE_ROUNDS=3 $(CHAOS) -run TestFleetRestores

.PHONY: test-container container-image
test-container: programs bin/runsc ## Test dev up --container, and measure it (as root, not in CI)
	$(call lanes,container,default) -v
container-image: programs bin/runsc
	$(call lanes,container,$@)

.PHONY: test-host
test-host: container-image bin/docker-29/runc
test-host: programs ## Test a client with Debian 13, systemd and cgroup v2 in an emulated VM (as root, not in CI)
	$(call lanes,host,default) -timeout 90m -v

.PHONY: test-kvm
test-kvm: programs network-programs bin/runsc bin/docker-29/runc ## Test VMs with the KVM of an emulated Debian 13 (as root, not in CI)
	$(call lanes,host,$@) -timeout 60m -v

.PHONY: test-packages
test-packages: programs bin/runsc gpu-programs ## Test the .deb, the .rpm and GPUs on a client with systemd (as root, not in CI)
	$(call lanes,packages,default)

.PHONY: test-cloud-init
test-cloud-init: programs ## Run Debian 13 in VMs: cloud-init, ssh, names, exec, cp and suspend (as root, not in CI)
	$(call e2e,$@) -like-installed -v

.PHONY: test-vm-verbs
test-vm-verbs: programs ## Compare random verbs of kubectl nomad vm on running guests with a model (as root, not in CI)
	$(call e2e,$@) -v

.PHONY: test-vm-pods
test-vm-pods: programs bin/runsc ## Test pods in their own VMs, and the faults of both kinds of kernels (as root, not in CI)
	$(call e2e,$@) -vm-pods -parallel 2 -timeout 60m

.PHONY: test-cni
test-cni: packages bin/cni ## Run the CNI CHECK of newer Nomad versions with current plugins (as root, not in CI)
	CNI_PLUGINS=$(CURDIR)/bin/cni $(TEST) -count=1 ./internal/client/reconnect -run TestCheck $(TEST_FLAGS)

.PHONY: dashboard
dashboard: programs $(MONITORING) ## Generate the dashboard, test it, and draw docs/operate/dashboard.png from the test's data
	$(GO) -C tools/dashboard run . >$(DASHBOARD)
	PATH="$(CURDIR)/bin:$$PATH" $(APART) $(GO) test -count=1 ./test/e2e -run TestMonitoring \
		-panels=$(CURDIR)/bin/panels.json
	$(GO) -C tools/dashboard run ./draw <bin/panels.json >docs/operate/dashboard.png

.PHONY: test-vm-command
.PHONY: test-install test-consul test-recovery test-two-nomads test-clusters install-demo install-short install-steps
INSTALL_BINS := programs network-programs bin/helm bin/cyclonedx-gomod
test-install: $(INSTALL_BINS) ## Build a release, and follow docs/install/install.md
	$(call lanes,install,default install-steps)
install-short: programs bin/kubelet bin/helm bin/cyclonedx-gomod
	$(call lanes,install,default)
test-two-nomads: ## Install a release for each of two Nomads, and lose one (as root, not in CI)
test-consul: ## Run the acceptance test with a Consul (as root, not in CI)
test-recovery: ## Follow docs/operate/recovery.md on an installation (as root, not in CI)
test-recovery: bin/docker-29/runc
test-consul test-recovery test-vm-command: storage-programs
test-vm-command: ## Use each verb of kubectl nomad vm, kill restores, and measure (as root, not in CI)
test-vm-command: TEST_FLAGS += -v
test-vm-command test-two-nomads test-consul test-recovery install-demo install-steps: $(INSTALL_BINS)
	$(call lanes,install,$@)
test-clusters: $(INSTALL_BINS)
test-clusters: bin/konnectivity-server ## Follow docs/install/install.md on an emulation of each platform (not in CI) [ONLY=gke]
	$(call lanes,install,$@) -timeout 60m $(if $(ONLY),-run TestPlatforms/$(ONLY))

.PHONY: test-gpus
test-gpus: ## Run GPU pods with NVIDIA's runtime through faults and an upgrade, and measure (as root, not in CI)
test-gpus: $(INSTALL_BINS) gpu-programs
	$(call lanes,install,$@) -v

.PHONY: install-sharing test-sharing
test-sharing: ## Replace a database 20 times on clients that Nomad jobs keep full (as root, not in CI)
test-sharing: TEST_FLAGS += -rolls=20
install-sharing test-sharing: $(INSTALL_BINS) storage-programs bin/runsc gpu-programs
	$(call lanes,install,install-sharing)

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
test-netbridge test-netbridge-short: bin/docker-29/runc
test-netbridge-short netbridge-alone: programs network-programs bin/runsc
	PATH="$(CURDIR)/bin:$$PATH" NETBRIDGE=$(CURDIR)/bin $(call lanes,netbridge,$@)

.PHONY: test-cilium
test-cilium: programs bin/kube-proxy bin/helm bin/cilium ## Run the pod network beside Cilium (as root, not in CI)
	PATH="$(CURDIR)/bin:$$PATH" NETBRIDGE=$(CURDIR)/bin $(call lanes,netbridge,$@)
