//go:build linux

package install

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/kubetest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startOnOldKernel starts a Nomad to which the kernel reports the version 2.6, as with setarch --uname-2.6.
func startOnOldKernel(t *testing.T) {
	const uname26 = 0x20000
	runtime.LockOSThread() // for good, so that the thread ends with the test
	if _, _, errno := unix.Syscall(unix.SYS_PERSONALITY, uname26, 0, 0); errno != 0 {
		t.Fatal(errno)
	}
	nomad := nomadtest.Start(t, "name = \"old\"\nacl { enabled = true }")
	token, _, err := nomad.Client.ACLTokens().Self(nil)
	noError(t, err)
	t.Setenv("NOMAD_ADDR", nomad.Address)
	t.Setenv("NOMAD_TOKEN", token.SecretID)
}

func TestNewPodNetwork(t *testing.T) {
	netlab.Apart(t, func(t *testing.T) {
		machine := netlab.Current(t, "machine")
		bin, err := filepath.Abs("../../../bin")
		noError(t, err)
		t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
		netlab.RequireRoot(t, "helm", "kubectl")
		startOnOldKernel(t)
		start := func(t *testing.T, services string) *Clusters {
			server := kubetest.StartWithServices(t, machine, "127.0.0.1", services)
			nomadtest.Eventually(t, time.Minute, "the Service kubernetes exists", func() bool {
				return errorOf(server.Kube.CoreV1().Services("default").Get(t.Context(), "kubernetes", metav1.GetOptions{})) == nil
			})
			c, err := Connect(t.Context(), Kubectl{Kubeconfig: server.Kubeconfig(kubetest.Admin), Namespace: Name})
			noError(t, err)
			return c
		}
		for name, services := range map[string]string{"IPv6 only": "fd00::/112", "IPv6 first": "fd00::/112,10.96.0.0/16"} {
			t.Run(name, func(t *testing.T) { expectRefusal(t, start(t, services), `IPv4 only.* fd00::1\b`) })
		}
		c := start(t, "10.96.0.0/16,fd00::/112")
		expectRefusal(t, c, `changed:\nkube-proxy needs Linux 5\.13 .*old has 2\.6`)
		n := &network{Clusters: c}
		noError(t, n.checkSupport(t.Context(), []config.VirtualNode{{NodePool: "other"}}))
		n.installed, c.Warnings = true, nil
		if err := n.checkSupport(t.Context(), []config.VirtualNode{{NodePool: "all"}}); err != nil || len(c.Warnings) != 1 {
			t.Errorf("an upgrade: got the error %v and the warnings %q", err, c.Warnings)
		}
		testDefaultOfAllNames(t, c)
	})
}

// expectRefusal runs install and nomad-setup with --apply.
func expectRefusal(t *testing.T, c *Clusters, want string) {
	t.Helper()
	o := SetupOptions{Values: t.TempDir() + "/values.yaml", PodNomadAddress: "http://192.0.2.2:4646"}
	install := c.Install(t.Context(), io.Discard, Options{SetupOptions: o, Chart: "../../../deploy/kubernetes"}, true)
	if _, err := os.Stat(o.Values); err == nil {
		t.Error("install has written the values")
	}
	put(t, o.Values, "podNetwork: {enabled: true}\nconfig: {nomad: {address: 'http://192.0.2.2:4646'}}\n"+
		"adminNomadAddress: "+c.Nomad.Address())
	for _, err := range []error{install, c.Setup(t.Context(), io.Discard, o, true)} {
		if !regexp.MustCompile(want).MatchString(fmt.Sprint(err)) {
			t.Errorf("got the error %v, want %s", err, want)
		}
	}
	if namespaces, _, err := c.Nomad.Namespaces().List(nil); len(namespaces) != 1 {
		t.Errorf("got %d Nomad namespaces and the error %v, want only the default", len(namespaces), err)
	}
}

func testDefaultOfAllNames(t *testing.T, c *Clusters) {
	ctx, dns := t.Context(), map[string]any{"servers": []string{"10.96.0.10"}}
	v := &values{config: &config.Config{}, podNetwork: config.PodNetwork{
		Enabled: true, Fabric: map[string]any{"clusterCIDRs": []string{"10.244.0.0/16"}, "dns": dns},
	}}
	setUp := func(what string, want bool) *network {
		t.Helper()
		n, err := c.connectNetwork(ctx, v)
		noError(t, err)
		var p Plan
		n.planOwner(ctx, &p, "")
		noError(t, n.planRecords(ctx, &p))
		noError(t, n.planFabric(ctx, &p))
		noError(t, p.Run(io.Discard, true))
		if s, err := n.registry.Settings(ctx); err != nil || s.DNS.AllNames != want {
			t.Errorf("%s: got dns.allNames %t and the error %v", what, s.DNS.AllNames, err)
		}
		return n
	}
	records := setUp("a new network", true).registry
	noError(t, records.DeleteAll(ctx))
	setUp("a new network without its settings", true)
	dns["allNames"] = false
	setUp("turned off", false)

	delete(dns, "allNames")
	released := &api.Namespace{Name: netbridge, Meta: map[string]string{ownerMeta: c.id, storeMeta: kubernetesStore}}
	noError(t, errorOf(c.Nomad.Namespaces().Register(released, nil)))
	setUp("an upgrade", false)
	noError(t, errorOf(c.Nomad.Namespaces().Delete(netbridge, nil)))
	setUp("an earlier network without Nomad's state", false)
	noError(t, records.DeleteAll(ctx))
	setUp("an earlier network without its settings", false)
	dns["allNames"] = true
	setUp("turned on", true)
}
