# Benchmarks

# $(call bench,PACKAGE,MINUTES,PATTERN) runs benchmarks with a time limit.
bench = $(APART) $(GO) test -count=1 -timeout $2m ./test/$1 -run '^$$' -bench $3
BENCH_ONCE := $(addprefix bench-,fleet autoscale move vm-copy kubelet scale churn burst)
.PHONY: bench $(BENCH_ONCE) bench-memory bench-network

bench: programs bin/runsc ## Compare nomad-kubelet with Nomad alone (40 minutes; BENCH_FLAGS=-strict fails on missed goals)
	PATH="$(CURDIR)/bin:$$PATH" $(call bench,bench,120,.) $(BENCH_FLAGS)

bench-fleet: ## Measure the loss and the drain of a Nomad client (as root, 2 minutes)
bench-fleet: RUN = $(call bench,bench/fleet,20,.)
bench-autoscale: ## Measure the demand for clients, and the first pod of a new one (as root, 3 minutes)
bench-autoscale: RUN = $(call bench,bench/autoscale,20,.)
bench-move: ## Compare the move of a claim with tar over TCP (as root, 8 minutes)
bench-move: RUN = $(call bench,bench/move,20,.)
bench-vm-copy: ## Compare kubectl cp with scp, into a Debian VM and out of it (as root, over 10 minutes)
bench-vm-copy: RUN = $(call bench,bench/vmcopy,30,.)
bench-kubelet: network-programs ## Compare starts, streams and pgbench with a real kubelet (as root, over 30 minutes)
bench-kubelet: RUN = $(call bench,bench/kubelet,90,.)
bench-scale: ## Measure 100 simulated clients with 10,000 pods (as root, 27 minutes)
bench-scale: RUN = $(call bench,bench/scale,60,Scale)
bench-churn: ## Replace pods for an hour, and look for leaks (as root)
bench-churn: RUN = $(call bench,bench/scale,90,Churn)
bench-burst: network-programs ## Measure bursting (as root, 15 minutes)
bench-burst: RUN = $(call bench,burst,60,.)
bench-kubelet: storage-programs
$(BENCH_ONCE): programs
	$(RUN) -benchtime 1x $(BENCH_FLAGS)

NETWORK_MEMORY = $(call bench,bench/network,20,Memory) -benchtime 1x \
	-figures $(CURDIR)/.dev/bench-network-memory.json $(BENCH_FLAGS)
bench-memory: programs ## Run the agent and netbridge within the memory limits of their jobs (as root, 6 minutes)
	$(call bench,bench/memory,20,.) -benchtime 1x
	$(NETWORK_MEMORY)

bench-network: programs network-programs ## Compare the pod network with others (as root, 15 minutes)
	PATH="$(CURDIR)/bin:$$PATH" $(call bench,bench/network,30,.) -skip Memory $(BENCH_FLAGS)
	$(NETWORK_MEMORY)
