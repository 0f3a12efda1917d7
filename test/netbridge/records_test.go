package netbridge

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/netstore"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/kubetest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

const controllerAccount = "netbridge-controller"

var agentAccounts = map[string]string{fabric.KindNomad: netstore.ClientAccount, fabric.KindK8s: "netbridge-agent"}

// newRecordsTestbed is like [newEmptyTestbed], with an API server in place of Consul. The agents have the rights that
// nomad-setup gives them.
func newRecordsTestbed(t *testing.T) *testbed {
	b := newUnderlay(t, netlab.New(t, "underlay"))
	b.records = kubetest.Start(t, b.underlay, machineAddress,
		agentAccounts[fabric.KindNomad], agentAccounts[fabric.KindK8s], controllerAccount)
	b.registry = registry.InKubernetes(b.records.Kube, netstore.Namespace, fabricName)
	b.settings.HostCIDR = netip.MustParsePrefix("10.78.0.0/22") // the small blocks take half of the quota
	b.setUpRecords()
	return b
}

func (b *testbed) setUpRecords() {
	harness.Must(b.t, netstore.SetUp(b.t.Context(), b.records.Kube, kubetest.Accounts))
	b.set()
}

func (b *testbed) recordsConfig(account string) map[string]any {
	return map[string]any{"kubeconfig": b.records.Kubeconfig(account), "recordsNamespace": netstore.Namespace}
}

// TestWithoutConsul has clients behind NAT. They reach only the API server, and the relay's UDP port.
func TestWithoutConsul(t *testing.T) {
	b := newNATBed(t, newRecordsTestbed(t))
	runSteps(t, b.testbed, b, []step[*natBed]{
		{"pods reach each other", reachableThroughNAT},
		{"doctor and status", doctorWithoutConsul},
		{"the API server is down", apiServerDown},
		{"names of Consul", consulNamesRefused},
		{"the chart and the controller", chartWithoutConsul},
	})
}

func doctorWithoutConsul(t *testing.T, b *natBed, _ []*pod) {
	client := b.hosts[siteA1]
	for _, args := range [][]string{{"doctor", "--config", client.config}, {"status", "--socket", client.dir + "/sock"}} {
		out, _ := client.Try(append([]string{program}, args...)...)
		if out = strings.ToLower(out); strings.Contains(out, "consul") || !strings.Contains(out, "\nkubernetes") {
			t.Errorf("%s:\n%s", args[0], out)
		}
	}
	if got := strings.Join(failed(client.doctor(t)), ","); strings.Contains(got, "writes") {
		t.Errorf("failed checks: %s", got)
	}
	undo := client.edit(netstore.ClientAccount+".kubeconfig", agentAccounts[fabric.KindK8s]+".kubeconfig")
	defer undo()
	if got := strings.Join(failed(client.doctor(t)), ","); !strings.Contains(got, "writes") {
		t.Errorf("failed checks with the account of a Kubernetes node: %s", got)
	}
}

// edit replaces a text in the agent's configuration.
func (h *host) edit(old, now string) (undo func()) {
	text, err := os.ReadFile(h.config)
	if err != nil || !strings.Contains(string(text), old) {
		h.bed.t.Fatalf("no %s in %s: %v", old, text, err)
	}
	harness.Must(h.bed.t, os.WriteFile(h.config, []byte(strings.Replace(string(text), old, now, 1)), 0o600))
	return func() { h.edit(now, old) }
}

// connect opens a TCP connection. The result checks that it still works.
func connect(t *testing.T, from, to *pod) (check func()) {
	var l net.Listener
	to.Must(func() (err error) { l, err = net.Listen("tcp4", to.ip+":0"); return err })
	defer l.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	out, err := from.Dial(ctx, "tcp4", l.Addr().String())
	harness.Must(t, err)
	in, err := l.Accept()
	harness.Must(t, err)
	t.Cleanup(func() { _, _ = out.Close(), in.Close() })
	return func() {
		t.Helper()
		_ = in.SetDeadline(time.Now().Add(10 * time.Second))
		_, writeErr := out.Write([]byte("ping"))
		if _, err := io.ReadFull(in, make([]byte, 4)); err != nil {
			t.Errorf("the connection from %s to %s: %v %v", from.host.Name, to.host.Name, writeErr, err)
		}
	}
}

// apiServerDown also restarts agents, and starts a pod.
func apiServerDown(t *testing.T, b *natBed, pods []*pod) {
	connected := connect(t, pods[siteA1], pods[subnetNode])
	reports := func(h *host) {
		h.waitFor("report of the outage", func(st agent.Status) bool { return st.Consul != "" && len(st.Peers) == 5 })
	}
	lost, wrong := b.countLoss(t, []*pod{pods[siteA1], pods[subnetNode]}, func() {
		b.records.Stop()
		for _, h := range []*host{b.hosts[siteA1], b.hosts[relayNode], b.hosts[subnetNode]} {
			reports(h)
			h.kill()
			h.start()
			reports(h)
		}
		connected()
		reachableFromNomad(t, []*pod{b.hosts[siteA1].pod(), pods[rangeNode]})
		b.records.Up()
		for _, h := range b.hosts {
			h.waitFor("end of the outage", func(st agent.Status) bool { return st.Consul == "" })
			h.waitSettled()
		}
	})
	if lost+wrong > 0 {
		t.Errorf("got %d lost packets and %d with a wrong source, want none", lost, wrong)
	}
	connected()
}

func consulNamesRefused(t *testing.T, b *natBed, pods []*pod) {
	client, server := b.hosts[siteB], netip.MustParseAddrPort("169.254.20.53:53")
	client.edit(`{`, fmt.Sprintf(`{"dns": {"address": %q, "upstream": ["127.0.0.1:53"]}, `, server.Addr()))
	client.kill()
	client.start()
	client.waitSettled()
	var answer *dns.Msg
	pods[siteB].Must(func() (err error) {
		answer, err = dns.Exchange(new(dns.Msg).SetQuestion("db.service.consul.", dns.TypeA).SetEdns0(1232, false), server.String())
		return err
	})
	log, _ := os.ReadFile(client.log.Name())
	const want = "names in .consul need Consul"
	if answer.Rcode != dns.RcodeRefused || !strings.Contains(answer.String(), want) || !strings.Contains(string(log), want) {
		t.Errorf("the answer or the log lacks %q:\n%s", want, answer)
	}
}

// chartWithoutConsul applies the output of helm template, and runs the controller with the rights from there.
func chartWithoutConsul(t *testing.T, b *natBed, _ []*pod) {
	sh := func(script string) (string, error) {
		return b.underlay.Try("env", "KUBECONFIG="+b.records.Kubeconfig(kubetest.Admin), "bash", "-eo", "pipefail", "-c", script)
	}
	const helm = "helm template ../../deploy/kubernetes -n " + kubetest.Accounts + " -s templates/netbridge.yaml " +
		"--dry-run=server --take-ownership --set config.nomad.address=http://nomad:4646,podNetwork."
	if out, err := sh("kubectl create namespace " + kubetest.Accounts + "\n" + helm + `enabled=true | kubectl apply -f -
		` + helm + `enabled=true
		kubectl create service clusterip web --tcp=80
		kubectl annotate service web nomad-kubelet.io/consul-export=true
		kubectl annotate namespace default nomad-kubelet.io/consul-import=db`); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if out, _ := sh(helm + "consulAddress=http://consul:8500"); !strings.Contains(out, "running pod network cannot change") {
		t.Errorf("the chart changes the store:\n%s", out)
	}
	controller := exec.CommandContext(t.Context(), program, "controller", "--config=/dev/stdin")
	controller.Stdin = strings.NewReader(fmt.Sprintf("{nomad: {disabled: true}, leaderElection: {namespace: %s}, "+
		"kubernetes: {kubeconfig: %q, recordsNamespace: %s}}",
		kubetest.Accounts, b.records.Kubeconfig(controllerAccount), netstore.Namespace))
	controller.Stderr = t.Output()
	harness.Must(t, b.underlay.Start(controller))
	t.Cleanup(func() { _ = controller.Wait() }) // killed
	eventually(t, "events for both annotations", time.Minute, func() bool {
		events, _ := b.records.Kube.CoreV1().Events("").List(t.Context(), metav1.ListOptions{})
		text := fmt.Sprint(events)
		return strings.Contains(text, "consul-export]: it needs Consul") && strings.Contains(text, "consul-import]: it needs Consul")
	})
}
