package host

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// startWireGuard connects the test and the VM with netbridge. The test plays a Kubernetes node, and has no other route to
// the pods.
func (s *site) startWireGuard(t *testing.T) {
	const consul = "http://" + ownAddress + ":8500"
	background := func(args ...string) {
		log, err := os.Create(filepath.Join(s.Dir(), "logs", args[0]+"-"+args[1]+".log"))
		must(t, err)
		cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
		cmd.Stdout, cmd.Stderr = log, log
		must(t, cmd.Start())
		t.Cleanup(func() { _, _ = cmd.Wait(), log.Close() }) // it is killed
	}
	background("consul", "agent", "-dev", "-client="+ownAddress, "-hcl=disable_update_check=true")
	const fabric = "{clusterCIDRs: [10.244.0.0/16], burstCIDR: 10.88.0.0/16, backend: wireguard}"
	must(t, os.WriteFile("fabric.yaml", []byte(fabric), 0o644))
	until(t, "the fabric has its settings", func() error {
		_, err := try("netbridge", "fabric", "set", "--consul-address", consul, "-f", "fabric.yaml")
		return err
	})
	must(t, os.WriteFile("agent.yaml", fmt.Appendf(nil, `{consul: {address: %q}, nomad: {disabled: true}, device: nb0,
  stateDir: %q, node: {kind: k8s, id: test, endpoint: %s, podCIDRs: [10.244.1.0/24]}}`, consul, t.TempDir(), ownAddress), 0o644))
	background("netbridge", "wireguard", "--device", "nb0")
	background("netbridge", "agent", "--config", "agent.yaml")
	run(t, "nomad", "var", "put", "nomad/jobs/netbridge", "nomad_token=@"+s.ManagementTokenFile())
	run(t, "nomad", "job", "run", "-detach", "-var=consul_address="+consul, "-var=cni_bin_dir=/usr/lib/cni",
		repository("deploy/nomad/netbridge.nomad.hcl"))
	awaitOnVM(t, "the kernel has a WireGuard device with a peer",
		"wg show $(ip -br link show type wireguard | cut -d ' ' -f 1) peers | wc -l", "1")
}

// checkReachable gets a page of a pod, and checks that the kernel's WireGuard has carried it.
func checkReachable(t *testing.T, p *corev1.Pod, path, want string) {
	t.Helper()
	sent := func() string { return run(t, onVM("wg show all transfer | cut -f 4")...) }
	before := sent()
	until(t, p.Name+" answers through the tunnel", func() error {
		response, err := (&http.Client{Timeout: 10 * time.Second}).Get("http://" + p.Status.PodIP + ":8080/" + path)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		page, err := io.ReadAll(response.Body)
		if err == nil && !strings.Contains(string(page), want) {
			err = fmt.Errorf("got %q", page)
		}
		return err
	})
	if sent() == before {
		t.Error("WireGuard has sent nothing")
	}
}
