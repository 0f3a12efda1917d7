// Package e2e tests nomad-kubelet with the real components: an API server, Nomad, Docker and qemu. The tests start them
// in a local cluster, and stop them at the end. They need root and the programs in bin/ (make third-party build).
//
// TestRandomPods and TestChaos select pods and outages at random, from a fixed seed. Environment variables:
//
//	E2E_CACHE      the directory for the images of the shared cluster (default .dev/test-cache)
//	E2E_SEED       another seed; the log of the test shows the seed
//	E2E_CHAOS      the number of rounds of TestChaos (default 1)
//	E2E_PODS       the number of random pods in a round of TestChaos (default 8)
//	E2E_EXEC_MIB   how many MiB TestExecBulk copies into a pod and back (default 48)
//
// A longer run of about an hour, with new pods and outages in each round:
//
//	TEST_EVERYTHING=1 E2E_CHAOS=25 E2E_SEED=$RANDOM go test -count=1 -timeout 3h -v ./test/e2e -run TestChaos
package e2e
