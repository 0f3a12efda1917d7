// Package probes runs the probes of containers as the kubelet does (pkg/kubelet/prober and pkg/probe of Kubernetes
// 1.35). [Run] repeats a probe and applies its thresholds. [Network] makes one HTTP, TCP or gRPC attempt.
package probes
