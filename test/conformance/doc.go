// Command conformance runs the upstream Kubernetes e2e suite on a virtual node, and for comparison on a real kubelet
// with containerd (the control). It writes docs/reference/conformance.md from the results.
//
//	go run ./test/conformance -node both
//	go run ./test/conformance -class shared
//	go run ./test/conformance -docs
//
// The command uses [github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster] to start a cluster for each
// node in .dev/conformance. It stops the cluster at the end, even after an interrupt.
//
// images.go builds the suite's images for a local registry, because the machine may not have access to a
// registry. Docker and containerd load the same archive, so that a broken image fails on both nodes.
//
// The command writes the JUnit report, the log and a summary to .dev/conformance/NODE. Unless -focus, -skip or -short
// is set, it also saves the results in test/conformance/results. They are named after the special interest group, such
// as "sig-node". With -serial, which selects the specs that must run alone, the name is "sig-node, serial".
// docs/reference/conformance.md is generated from the saved results.
//
// reasons.yaml is written by hand and explains the failures. The command fails if a failed spec has no entry there. It
// also fails if a spec with an entry passes, unless the entry has the kind "sometimes".
package main
