package host

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/cniconf"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// TestPodNetwork runs pods without a pause container, and one with a user namespace.
func TestPodNetwork(t *testing.T) {
	s := newSite(t, setup{network: translate.NetworkNetbridge})
	writePodNetwork(t)
	if !t.Run("pods", s.testPods) {
		return
	}
	if names := run(t, onVM("docker ps -a --format '{{.Names}}'")...); strings.Contains(names, "nomad_init") {
		t.Fatalf("a pod has a pause container:\n%s", names)
	}
	t.Run("resize", s.testResize)
	t.Run("cgroup of a pod", s.testPodCgroup)

	// The runc of Debian 13 has no idmapped mounts.
	run(t, onVM("install release/runc /usr/local/sbin")...)
	s.create(t, "first", "users")
	first := s.firstUser(t)
	t.Run("restart of Nomad", s.testNomadRestart)
	t.Run("restart of Docker", s.testDockerRestart)
	t.Run("reboot", s.testReboot)
	if again := s.firstUser(t); again != first {
		t.Errorf("the pod's root was user %d, and is %d after the reboot", first, again)
	}

	run(t, "kubectl", "delete", "jobs,pods", "--all")
	until(t, "no namespace is left", func() error {
		list := "grep " + string(podns.Of("")) + "/ /proc/1/mountinfo || true; ls /sys/class/net/nbr0/brif"
		if left := run(t, onVM(list)...); left != "" {
			return errors.New(left)
		}
		return nil
	})
}

// writePodNetwork gives the VM the bridge and the CNI file of netbridge. The test routes to the pods itself.
func writePodNetwork(t *testing.T) {
	block, mac := netip.MustParsePrefix("172.26.64.0/24"), net.HardwareAddr{2, 0, 0, 0, 0, 1}
	network, err := cniconf.Render(cniconf.Config{
		Bridge: "nbr0", MAC: mac, MTU: 1500, Blocks: []netip.Prefix{block}, DataDir: "/var/lib/cni/netbridge",
	})
	must(t, err)
	run(t, onVM(fmt.Sprintf(`mkdir -p /opt/cni/config; echo '%s' >/opt/cni/config/netbridge.conflist
		install release/netbridge-ipam /usr/lib/cni
		echo 'client { meta { %s = %q } }' >/etc/nomad.d/network.hcl
		cd /etc/systemd/network
		printf '[NetDev]\nName=nbr0\nKind=bridge\nMACAddress=%s\n' >pods.netdev
		printf '[Match]\nName=nbr0\n[Link]\nRequiredForOnline=no\n' >pods.network
		printf '[Network]\nAddress=%s/24\nConfigureWithoutCarrier=yes\n' >>pods.network
		mkdir -p ../system/nomad.service.d
		printf '[Service]\nExecStartPre=iptables -P FORWARD ACCEPT\n' >../system/nomad.service.d/forward.conf
		networkctl reload; systemctl daemon-reload; systemctl restart nomad`,
		network, translate.NetbridgeMeta, translate.NetbridgeReady, mac, block.Addr().Next()))...)
}

// firstUser checks the pod with a user namespace, and returns the ID that its root has on the client.
func (s *site) firstUser(t *testing.T) (id int) {
	t.Helper()
	s.await(t, "users-first", "runs", phase(corev1.PodRunning))
	awaitOutput(t, "swordfish 67108864 0 0 0 0", "exec", "users-first", "--", "sh", "-c", `echo $(cat /secret/password) \
		$(cat /sys/fs/cgroup/memory.max; stat -c %u /layer /memory/file /diary/users; grep -c ' /proc/' /proc/mounts)`)
	if owner := run(t, onVM("stat -c %u /var/diary/users")...); owner != "0" {
		t.Errorf("a file of the pod's root belongs to user %s on the client, want 0", owner)
	}
	ids := run(t, "kubectl", "exec", "users-first", "--", "cat", "/proc/self/uid_map")
	if _, err := fmt.Sscanf(ids, "0 %d 65536", &id); err != nil || id == 0 {
		t.Errorf("got the IDs %q (%v), want a range of its own", ids, err)
	}
	return id
}
