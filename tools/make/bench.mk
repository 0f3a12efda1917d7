# Benchmarks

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
