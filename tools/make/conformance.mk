# The conformance suite

# Run the specs of this SIG, for example node for [sig-node]. netpol selects the specs of NetworkPolicies, and userns
# those of user namespaces.
SIG ?= node
# Run them on a virtual node (virtual), on a real kubelet for comparison (kubelet), or on both.
NODE ?= both
# The number of specs that run at the same time.
PROCS ?= 6
# FOCUS and SKIP are regular expressions of specs. They replace the default selection.
CONFORMANCE = $(APART) $(GO) run ./test/conformance -sig=$(SIG) -node=$(NODE) -procs=$(PROCS) \
	$(if $(FOCUS),-focus='$(FOCUS)') $(if $(SKIP),-skip='$(SKIP)')
CONFORMANCE_BINS = programs suite $(if $(filter node network netpol userns,$(SIG)),network-programs)

.PHONY: conformance
conformance: $(CONFORMANCE_BINS) ## Run the conformance suite [SIG=node FOCUS= SKIP= NODE=virtual|kubelet PROCS=6]
	$(CONFORMANCE)

.PHONY: conformance-serial
conformance-serial: $(CONFORMANCE_BINS) ## Run its serial, slow and disruptive specs
	$(CONFORMANCE) -serial

.PHONY: conformance-short
conformance-short: NODE = virtual
conformance-short: programs suite ## Run a few specs on a virtual node, which must all pass (4 minutes)
	$(CONFORMANCE) -short

CLASS ?= nomad-host-volume shared
.PHONY: conformance-storage
conformance-storage: programs storage-programs suite-programs ## Run the external storage suite (as root) [CLASS= FOCUS=]
	code=0; for class in $(CLASS); do $(CONFORMANCE) -class=$$class || code=1; done; exit $$code

.PHONY: conformance-docs
conformance-docs: ## Write docs/reference/conformance.md from the results in test/conformance/results
	$(GO) run ./test/conformance -docs

.PHONY: suite suite-programs
suite: suite-programs
	@$(MAKE) --no-print-directory -j2 $(NEWEST_BINS)
suite-programs:
	@mkdir -p bin
	@$(GO) build -ldflags "-s -w" -o bin/shellenv ./test/conformance/shellenv
	@$(MAKE) --no-print-directory -j2 $(SUITE_BINS)
