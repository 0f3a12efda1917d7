package netbridge

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	nomadapi "github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/netstore"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nomadimport"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/controller"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// imports has a controller without Consul, and jobs whose checks the test answers. The namespaces in Kubernetes and
// Nomad are both named team. The test must have its own network namespace.
type imports struct {
	*controlPlane
	settings controller.Config
	stop     func()
	// answers has the status for the checks at each port. Without one, a check hangs, and so is pending.
	answers sync.Map
}

const team = "team"

// The ports of the instances.
const steady, flaky, slow = 7001, 7002, 7003

// instanceJob has a slash in its ID, like a dispatched job. Nothing connects to the addresses of the service odd.
const instanceJob = `job "api/PORT" {
  namespace = "team"
  group "g" {
    max_client_disconnect = "1h"
    network {
      port "http" { static = PORT }
    }
    service {
      provider = "nomad"
      name     = "api"
      port     = "http"
      tags     = ["at-PORT"]
      check {
        type     = "http"
        path     = "/"
        interval = "1s"
        timeout  = "1h"
      }
    }
    dynamic "service" {
      for_each = ["127.0.0.1", "169.254.20.53", "fd00::1", "db.example", "224.0.0.1", "192.0.2.7"]
      content {
        provider = "nomad"
        name     = "odd"
        address  = service.value
        port     = 80 + service.key
      }
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["1h"]
      }
      service {
        provider = "nomad"
        name     = "unchecked"
        port     = "http"
      }
      resources {
        cpu    = 10
        memory = 10
      }
    }
  }
}`

func newImports(t *testing.T, c *devcluster.Cluster, kube *kubernetes.Clientset, nomad config.Nomad) *imports {
	admin, err := c.NomadClient()
	harness.Must(t, err)
	admin.SetNamespace(team)
	m := &imports{stop: func() {}, controlPlane: &controlPlane{
		testbed: &testbed{t: t}, dir: t.TempDir(), c: c, kube: kube, nomad: admin,
	}}
	_, err = admin.Namespaces().Register(&nomadapi.Namespace{Name: team}, nil)
	harness.Must(t, err)
	m.kubectl("create", "namespace", team)
	nomad.Address = c.NomadAddress()
	m.settings = controller.Config{
		Nomad:          config.OptionalNomad{Nomad: nomad},
		Kubernetes:     config.Kubernetes{Kubeconfig: c.KubeconfigFile(), RecordsNamespace: netstore.Namespace},
		LeaderElection: config.LeaderElection{Disabled: true}, Collect: controller.Collect{Disabled: true},
		Address: "127.0.0.1:0",
	}
	t.Cleanup(func() { m.stop() })
	m.allow()
	m.answers.Store(steady, http.StatusOK)
	m.answers.Store(flaky, http.StatusOK)
	for _, port := range []int{steady, flaky, slow} {
		m.runInstance(port)
	}
	return m
}

// allow starts a controller that has a token with the policy of an installation, and lets the team import.
func (m *imports) allow() {
	m.settings.Nomad.TokenFile = m.file("token", m.nomadToken("netbridge-controller", "netbridge-controller.hcl"))
	m.settings.NomadImports = map[string][]string{team: {team}}
	m.restart()
}

// restart kills the controller, and starts one with the current settings.
func (m *imports) restart() {
	m.stop()
	settings, err := json.Marshal(m.settings)
	harness.Must(m.t, err)
	cmd := exec.Command(program, "controller", "--config", m.file("controller.json", string(settings)))
	cmd.Stderr = m.t.Output()
	harness.Must(m.t, cmd.Start())
	m.stop = func() { _, _ = cmd.Process.Kill(), cmd.Wait() } // Wait reports the kill
}

func (m *imports) runInstance(port int) {
	l, err := net.Listen("tcp", fmt.Sprint(":", port))
	harness.Must(m.t, err)
	server := http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for ; r.Context().Err() == nil; time.Sleep(50 * time.Millisecond) {
			if status, ok := m.answers.Load(port); ok {
				w.WriteHeader(status.(int))
				return
			}
		}
	})}
	go func() { _ = server.Serve(l) }()
	m.register(strings.ReplaceAll(instanceJob, "PORT", fmt.Sprint(port)))
	m.t.Cleanup(func() { m.stopInstance(port); _ = server.Close() })
}

func (m *imports) register(hcl string) {
	job, err := m.nomad.Jobs().ParseHCL(hcl, false)
	harness.Must(m.t, err)
	_, _, err = m.nomad.Jobs().Register(job, nil)
	harness.Must(m.t, err)
}

func (m *imports) stopInstance(port int) {
	_, _, err := m.nomad.Jobs().Deregister(fmt.Sprint("api/", port), false, nil)
	harness.Must(m.t, err)
}

// create creates a Service with annotations, given as keys and values.
func (m *imports) create(name string, annotations ...string) {
	svc := &corev1.Service{Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}}}}
	svc.Name, svc.Labels = name, map[string]string{"velero.io/restore-name": "test"} // or a misspelled key is refused
	for pair := range slices.Chunk(annotations, 2) {
		metav1.SetMetaDataAnnotation(&svc.ObjectMeta, pair[0], pair[1])
	}
	_, err := m.kube.CoreV1().Services(team).Create(m.t.Context(), svc, metav1.CreateOptions{})
	harness.Must(m.t, err)
}

// await waits until a Service has endpoints with exactly these ports, and returns the port of each EndpointSlice.
func (m *imports) await(service string, want ...int) (ports map[types.UID]int) {
	m.t.Helper()
	begin := time.Now()
	harness.Eventually(m.t, time.Minute, "endpoints of "+service, func() error {
		list, err := m.kube.DiscoveryV1().EndpointSlices(team).List(m.t.Context(),
			metav1.ListOptions{LabelSelector: discoveryv1.LabelServiceName + "=" + service})
		ports = map[types.UID]int{}
		for _, s := range list.Items {
			ports[s.UID] = int(*s.Ports[0].Port)
		}
		if got := slices.Sorted(maps.Values(ports)); err != nil || !slices.Equal(got, want) {
			return fmt.Errorf("got the ports %v and error %v, want %v", got, err, want)
		}
		return nil
	})
	m.t.Logf("%s has the ports %v after %.1f s", service, want, time.Since(begin).Seconds())
	return ports
}

// unchanged checks that the Service api has kept its EndpointSlices all the time.
func (m *imports) unchanged(before map[types.UID]int) {
	m.t.Helper()
	if now := m.await("api", slices.Sorted(maps.Values(before))...); !maps.Equal(now, before) {
		m.t.Errorf("the EndpointSlices %v were replaced by %v", before, now)
	}
}

func (m *imports) awaitEvent(service, text string) {
	m.t.Helper()
	harness.Expect(m.t, time.Minute, func(name string) (string, error) {
		list, err := m.kube.CoreV1().Events(team).List(m.t.Context(),
			metav1.ListOptions{FieldSelector: "reason=NomadImport,involvedObject.name=" + name})
		return fmt.Sprint(list), err
	}, service, text)
}

// run has the cases that leave the cluster alone.
func (m *imports) run() {
	const key = nomadimport.AnnotationImport
	var blocks sync.WaitGroup
	defer blocks.Wait()
	blocks.Go(func() { m.t.Run("service blocks", m.testBlocks) })
	for _, name := range []string{"api", "odd", "unchecked"} {
		m.create(name, key, "team/"+name)
	}
	m.create("tagged", key, "team/api", nomadimport.AnnotationTag, fmt.Sprint("at-", flaky))
	for name, c := range map[string][]string{
		"refused": {key, "api", "add default to the list podNetwork.controller.nomadImports.team"},
		"all":     {key, "*/api", "write SERVICE or"},
		"path":    {key, "team/../jobs", "write SERVICE or"},
		"typo":    {key, "team/apj", "nomad service list -namespace team"},
		"key":     {key + "s", "team/api", "has no effect: write " + key},
		"tag":     {key, "team/api", nomadimport.AnnotationTag, "none", "no instance has this tag"},
		"port":    {key, "team/api", nomadimport.AnnotationPort, "81", "set this annotation to one of 80"},
	} {
		m.create(name, c[:len(c)-1]...)
		m.awaitEvent(name, c[len(c)-1])
		m.await(name)
	}
	m.await("odd", 85, 85, 85)
	m.awaitEvent("odd", "routable IPv4 address")
	m.await("unchecked", steady, flaky, slow)
	m.await("api", steady, flaky)
	m.await("tagged", flaky)

	m.answers.Store(flaky, http.StatusInternalServerError)
	m.await("api", steady)
	m.await("tagged")
	m.await("unchecked", steady, flaky, slow)
	m.answers.Store(slow, http.StatusOK)
	m.await("api", steady, slow)
	m.stopInstance(slow)
	before := m.await("api", steady)
	blocks.Wait()

	// A controller starts without Nomad, and the next one with it.
	address := m.settings.Nomad.Address
	m.settings.Nomad.Address = fmt.Sprint("http://127.0.0.1:", flaky)
	m.restart()
	m.awaitEvent("api", "Nomad does not answer")
	m.settings.Nomad.Address = address
	m.restart()
	m.create("second", key, "team/api")
	m.await("second", steady)
	m.unchanged(before)

	m.file("token", "11111111-2222-3333-4444-555555555555")
	m.awaitEvent("api", "rejects the controller's token")
	m.kubectl("-n", team, "annotate", "service", "second", key+"-")
	m.await("second")
	m.unchanged(before)

	m.settings.NomadImports = nil
	m.restart()
	m.await("api")
	m.awaitEvent("api", "may not import")
}

// TestNomadImportOutages stops the server and the client of a Nomad with mutual TLS.
func TestNomadImportOutages(t *testing.T) {
	requireTools(t)
	netlab.RequireRoot(t, "nomad", "kube-apiserver", "nomad-kubelet", "kubectl", "unshare")
	if os.Getenv(machineEnv) == "" {
		runInNamespace(t)
		return
	}
	m, ctx := newImportsWithTLS(t), context.Background()
	const key = nomadimport.AnnotationImport
	m.run()
	m.kubectl("-n", team, "delete", "services,events", "--field-selector=metadata.name!=api", "--wait=false")
	m.allow()
	m.answers.Store(flaky, http.StatusOK)
	before := m.await("api", steady, flaky)

	// More imports than Nomad allows connections, and than a namespace may have.
	for i := range 300 {
		m.create(fmt.Sprintf("many-%03d", i), key, fmt.Sprint("team/many-", i))
	}
	m.awaitEvent("many-254", "has no instance")
	m.awaitEvent("many-255", "which is the limit")
	m.answers.Store(flaky, http.StatusInternalServerError)
	m.await("api", steady)
	maps.DeleteFunc(before, func(_ types.UID, port int) bool { return port == flaky })
	m.kubectl("delete", "--raw", "/api/v1/namespaces/team/services?fieldSelector=metadata.name!=api")

	harness.Must(t, m.c.Kill(ctx, devcluster.Nomad))
	m.restart()
	m.awaitEvent("api", "Nomad does not answer")
	harness.Must(t, m.c.Start(ctx, devcluster.Nomad))
	harness.Must(t, m.c.Stop(ctx, devcluster.NomadClient))
	m.restart()
	harness.Must(t, m.c.Start(ctx, devcluster.NomadClient))
	m.create("second", key, "team/api")
	m.await("second", steady)
	m.unchanged(before)

	// A client that hangs cannot remove its registrations.
	m.answers.Store(flaky, http.StatusOK)
	m.await("api", steady, flaky)
	harness.Must(t, m.c.Signal(devcluster.NomadClient, syscall.SIGSTOP))
	m.stopInstance(flaky)
	m.unchanged(before)
	m.await("api")
	harness.Must(t, m.c.Signal(devcluster.NomadClient, syscall.SIGCONT))
	m.await("api", steady)
}

func newImportsWithTLS(t *testing.T) *imports {
	here, dir := netlab.Current(t, "machine"), t.TempDir()
	if out, err := here.Try("sh", "-ec", `ip link set lo up; ip link add under0 up type bridge
		ip address add `+machineAddress+`/24 dev under0; ip route add default dev under0
		cd `+dir+`; nomad tls ca create; nomad tls cert create -server -additional-dnsname client.global.nomad`); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	pair := filepath.Join(dir, "global-server-nomad")
	n := config.Nomad{CAFile: filepath.Join(dir, "nomad-agent-ca.pem"), CertFile: pair + ".pem", KeyFile: pair + "-key.pem"}
	c, kube := startCluster(t, harness.Reserve(t), devcluster.Options{
		NoDocker: true, NoNomadKubelet: true, SplitNomad: true,
		NomadTLS: &nomadapi.TLSConfig{CACert: n.CAFile, ClientCert: n.CertFile, ClientKey: n.KeyFile},
		ExtraNomadHCL: fmt.Sprintf(`client { network_interface = "under0" }
			server { heartbeat_grace = "15s" }
			tls {
				http = true
				rpc  = true
				verify_https_client = true
				ca_file   = %q
				cert_file = %q
				key_file  = %q
			}`, n.CAFile, n.CertFile, n.KeyFile),
	})
	return newImports(t, c, kube, n)
}
