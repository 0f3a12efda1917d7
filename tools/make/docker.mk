# Docker 29 with containerd 2
#
# It is for tests and benchmarks. It stays in bin/, and does not touch the machine's own Docker.

NEW_DOCKER := bin/docker-29
# The release that the module version in go.mod belongs to.
DOCKER_VERSION := 29.6.0
NEW_DOCKER_BINS := $(addprefix $(NEW_DOCKER)/,runc containerd dockerd)

# systemd starts containerd 2 with this limit of open files.
.PHONY: test-docker
test-docker: programs bin/runsc $(NEW_DOCKER_BINS) ## Run the pod tests on Docker 29 (as root, not in CI) [ONLY=TestLogs]
	@ulimit -Sn 1024; PATH="$(CURDIR)/$(NEW_DOCKER):$(CURDIR)/bin:$$PATH" E2E_DOCKER=29 \
		E2E_CACHE="$(CURDIR)/.dev/docker-29-cache" $(call lanes,e2e,$@) -parallel 5 -v \
		$(if $(ONLY),-run '^(TestEngineIsCurrent|$(ONLY))$$')

# The control's containerd needs version 2.1 for image volumes.
conformance conformance-serial conformance-short: $(NEW_DOCKER_BINS)
conformance conformance-serial conformance-short: export PATH := $(CURDIR)/$(NEW_DOCKER):$(PATH)

ifeq ($(DOCKER),29)
bench-kubelet: $(NEW_DOCKER_BINS)
bench-kubelet: export PATH := $(CURDIR)/$(NEW_DOCKER):$(PATH)
else ifeq ($(origin DOCKER),command line)
$(error DOCKER=$(DOCKER): use DOCKER=29, or omit it for the machine's own Docker)
endif

.PHONY: $(NEW_DOCKER)/runc
$(NEW_DOCKER)/runc:
	@$(COMPILE) $(GO) run ./tools/programs $@

$(NEW_DOCKER)/containerd:
	@tools/docker/containerd.sh $(@D)

# Pods use none of these parts of dockerd. Without optimizations, they compile faster.
DOCKER_EXTRAS := cloud.google.com go.etcd.io \
	$(addprefix github.com/,aws Azure go-openapi moby/buildkit moby/swarmkit sigstore)

$(NEW_DOCKER)/dockerd: tools/docker/go.mod
	@echo "Building Docker $(DOCKER_VERSION) (up to 7 minutes without a cache)"
	@cd tools/docker && $(BUILD) -gcflags github.com/...=-dwarf=false \
		$(DOCKER_EXTRAS:%=-gcflags '%/...=-N -l -dwarf=false') \
		-ldflags "-s -w -X github.com/moby/moby/v2/dockerversion.Version=$(DOCKER_VERSION)" -o ../../$(@D)/ tool $(PROGRESS)
	@touch $@
