package netbridge

import (
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// testSandbox puts a pod in gVisor beside examples/pod-network, and the pods "home" and "friend" of [testPolicies].
func testSandbox(t *testing.T, c *devcluster.Cluster) {
	testOwnKernel(t, c, "nomad-sandbox", "dmesg | grep -q gVisor")
}

// testVMPod is the same for a pod in its own VM. It must come first, and deletes its objects.
func testVMPod(t *testing.T, c *devcluster.Cluster) {
	testOwnKernel(t, c, "nomad-vm-pod", "grep -q ttyS0.*pod /proc/cmdline")
	kubectl(t, c, "delete", "pod,service,networkpolicy", "boxed")
}

// testOwnKernel takes a command that fails outside of the kernel of the class.
func testOwnKernel(t *testing.T, c *devcluster.Cluster, class, proof string) {
	s := policyScene{t, c, map[string]string{}}
	s.apply(`
apiVersion: v1
kind: Pod
metadata: {name: boxed, labels: {name: boxed}}
spec:
  runtimeClassName: ` + class + `
  terminationGracePeriodSeconds: 1
  containers:
    - name: c
      image: busybox:1.36
      command: [sh, -c, '` + proof + ` && exec sh /scripts/serve']
      env:
        - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: POD_NAMESPACE, value: default}
      readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
      volumeMounts: [{name: scripts, mountPath: /scripts}]
  volumes: [{name: scripts, configMap: {name: pod-network}}]`)
	kubectl(t, c, "expose", "pod", "boxed", "--port=80", "--target-port=8080")
	kubectl(t, c, "wait", "pod", "boxed", "--for=condition=Ready", "--timeout=180s")
	for _, name := range []string{"boxed", "home", "friend"} {
		s.ip[name] = tryKubectl(c, "get", "pod", name, "-o=jsonpath={.status.podIP}")
	}
	for _, call := range []struct{ from, service, want string }{
		{"boxed", "in-cluster", "called by " + s.ip["boxed"]},
		{"deploy/in-cluster", "boxed", "this is boxed at " + s.ip["boxed"]},
		{"deploy/on-nomad", "boxed", "this is boxed at " + s.ip["boxed"]},
		{"boxed", "boxed", "this is boxed"},
	} {
		eventually(t, "connection from "+call.from+" to the Service "+call.service, 30*time.Second, func() bool {
			return strings.Contains(tryKubectl(c, "exec", call.from, "--", "sh", "/scripts/call", call.service), call.want)
		})
	}

	s.expect("boxed friend 80 yes", "home boxed 8080 yes")
	s.policy("boxed", `{podSelector: {matchLabels: {name: boxed}}, policyTypes: [Ingress, Egress],
    ingress: [{from: [{podSelector: {matchLabels: {name: friend}}}]}],
    egress: [{to: [{podSelector: {matchLabels: {name: home}}}]}]}`)
	s.expect("boxed friend 80 no", "boxed home 80 yes", "home boxed 8080 no", "friend boxed 8080 yes")
}
