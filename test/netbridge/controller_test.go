package netbridge

import (
	"bytes"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	consulapi "github.com/hashicorp/consul/api"
	nomadapi "github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/controller"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
)

const (
	manifest   = "../../deploy/kubernetes/netbridge/netbridge.yaml"
	agentJob   = "../../deploy/nomad/netbridge.nomad.hcl"
	workerName = "worker-1"
)

// TestController tests the files below deploy with a real API server, Nomad and Consul. They must give agents and
// controllers the rights that they need, and these must work as in docs/network/consul.md.
func TestController(t *testing.T) {
	requireTools(t)
	netlab.RequireRoot(t, "nomad", "kube-apiserver", "nomad-kubelet", "kubectl", "unshare", "setpriv")
	if os.Getenv(machineEnv) == "" {
		runInNamespace(t)
		return
	}
	p := newControlPlane(t)
	p.deploy()
	worker, former := p.agentOfANode()
	p.controllers()
	p.exports()
	p.imports()
	p.importsByNamespace()
	p.leaderKilled()
	p.apiServerRestarted(worker)
	p.consulRestarted()
	p.consulRightsReduced()
	p.consulEmptied()
	p.massDelete()
	if p.hasRecord(former) {
		t.Error("the record of a deleted Node still exists after a Node with the same name was created")
	}
	client := p.agentOfAClient()
	p.collects(client)
}

// deploy validates the files with the API server and Nomad, and applies the manifest.
func (p *controlPlane) deploy() {
	p.kubectl("apply", "--dry-run=server", "-f", manifest)
	out, err := exec.CommandContext(p.t.Context(), "nomad", "job", "validate", "-address", p.c.NomadAddress(), "-token",
		p.managementToken(), agentJob).CombinedOutput()
	if err != nil || strings.Contains(string(out), "Warning") {
		p.t.Errorf("%s: %v\n%s", agentJob, err, out)
	}
	p.kubectl("apply", "-f", manifest)
}

func (p *controlPlane) managementToken() string {
	p.t.Helper()
	token, err := os.ReadFile(p.c.ManagementTokenFile())
	if err != nil {
		p.t.Fatal(err)
	}
	return strings.TrimSpace(string(token))
}

func (p *controlPlane) newNode(ranges ...string) *corev1.Node {
	p.t.Helper()
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: workerName}, Spec: corev1.NodeSpec{PodCIDRs: ranges}}
	if len(ranges) > 0 {
		n.Spec.PodCIDR = ranges[0]
	}
	n, err := p.kube.CoreV1().Nodes().Create(p.t.Context(), n, metav1.CreateOptions{})
	if err != nil {
		p.t.Fatal(err)
	}
	return n
}

// agentOfANode tests an agent that is only configured with the name of its Node. It returns the host, and the ID of a
// former Node.
func (p *controlPlane) agentOfANode() (worker *host, former fabric.ID) {
	t := p.t
	node := p.newNode()
	worker = p.node(workerName)
	worker.start()
	worker.waitFor("problem with a Node without ranges", func(st agent.Status) bool {
		return strings.Contains(st.Problems["claim"], "no IPv4 range in spec.podCIDRs")
	})
	patch := []byte(`{"spec":{"podCIDR":"10.244.1.0/24","podCIDRs":["10.244.1.0/24","fd00:1::/64"]}}`)
	if _, err := p.kube.CoreV1().Nodes().Patch(t.Context(), workerName, types.MergePatchType, patch,
		metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	want := []netip.Prefix{netip.MustParsePrefix("10.244.1.0/24")}
	st := worker.waitFor("ranges of the Node", func(st agent.Status) bool {
		return slices.Equal(st.Own.CIDRs, want) && len(st.Problems) == 0 && len(st.Drift) == 0
	})
	if st.ID != fabric.ID("k8s/"+node.UID) {
		t.Errorf("the agent's ID: got %s, want k8s/%s", st.ID, node.UID)
	}
	records, err := p.registry.Records(t.Context())
	if err != nil || time.Since(records[st.ID].LastSeen) > time.Minute {
		t.Errorf("got records %v, error %v, want a recent LastSeen of %s", records, err, st.ID)
	}

	// Without the API server, the agent starts with the ranges from its state file.
	if err := p.c.Kill(t.Context(), devcluster.APIServer); err != nil {
		t.Fatal(err)
	}
	worker.kill()
	worker.start()
	worker.waitFor("ranges without the API server", func(st agent.Status) bool {
		return st.ID == fabric.ID("k8s/"+node.UID) && slices.Equal(st.Own.CIDRs, want) && len(st.Problems) == 0
	})
	if err := p.c.Start(t.Context(), devcluster.APIServer); err != nil {
		t.Fatal(err)
	}

	// A new Node with the same name is a different node.
	if err := p.kube.CoreV1().Nodes().Delete(t.Context(), workerName, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	recreated := p.newNode("10.244.2.0/24")
	if err := worker.ended(30 * time.Second); err == nil {
		t.Error("the agent exited without an error after its Node was created again")
	}
	if log, _ := os.ReadFile(worker.log.Name()); !bytes.Contains(log, []byte("the Node was deleted and created again")) {
		t.Error("the agent did not log why it exited")
	}
	worker.start()
	worker.waitFor("ranges of the new Node", func(st agent.Status) bool {
		return st.ID == fabric.ID("k8s/"+recreated.UID) &&
			slices.Equal(st.Own.CIDRs, []netip.Prefix{netip.MustParsePrefix("10.244.2.0/24")}) && len(st.Problems) == 0
	})
	return worker, st.ID
}

// ended waits until the agent exits, and returns its error.
func (h *host) ended(limit time.Duration) error {
	h.bed.t.Helper()
	done := make(chan error, 1)
	cmd := h.cmd
	go func() { done <- cmd.Wait() }()
	select {
	case err := <-done:
		h.cmd = nil
		return err
	case <-time.After(limit):
		h.bed.t.Fatalf("the agent of %s is still running after %s", h.id, limit)
		return nil
	}
}

// service creates a Service with annotations.
func (p *controlPlane) service(name string, annotations map[string]string, spec corev1.ServiceSpec) *corev1.Service {
	p.t.Helper()
	svc := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: annotations}, Spec: spec}
	svc, err := p.kube.CoreV1().Services("default").Create(p.t.Context(), svc, metav1.CreateOptions{})
	if err != nil {
		p.t.Fatal(err)
	}
	return svc
}

// annotate sets an annotation. An empty value removes it.
func (p *controlPlane) annotate(kind, name, key, value string) {
	p.t.Helper()
	arg := key + "=" + value
	if value == "" {
		arg = key + "-"
	}
	p.kubectl("annotate", "--overwrite", kind, name, arg)
}

// setEndpoints sets the endpoints of a Service. Those with the prefix "!" are not ready.
func (p *controlPlane) setEndpoints(name string, ports []corev1.ServicePort, addrs ...string) {
	p.t.Helper()
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Name: name + "-1", Labels: map[string]string{discoveryv1.LabelServiceName: name}},
		AddressType: discoveryv1.AddressTypeIPv4,
	}
	for _, port := range ports {
		slice.Ports = append(slice.Ports,
			discoveryv1.EndpointPort{Name: &port.Name, Port: &port.TargetPort.IntVal, Protocol: &port.Protocol})
	}
	for _, a := range addrs {
		a, notReady := strings.CutPrefix(a, "!")
		slice.Endpoints = append(slice.Endpoints,
			discoveryv1.Endpoint{Addresses: []string{a}, Conditions: discoveryv1.EndpointConditions{Ready: new(!notReady)}})
	}
	api := p.kube.DiscoveryV1().EndpointSlices("default")
	_, err := api.Update(p.t.Context(), slice, metav1.UpdateOptions{})
	if apierrors.IsNotFound(err) {
		_, err = api.Create(p.t.Context(), slice, metav1.CreateOptions{})
	}
	if err != nil {
		p.t.Fatal(err)
	}
}

func port(name string, number, target int32) corev1.ServicePort {
	p := corev1.ServicePort{Name: name, Port: number, Protocol: corev1.ProtocolTCP}
	p.TargetPort.IntVal = target
	return p
}

// catalog returns the instances of a service in Consul, as address:port.
func (p *controlPlane) catalog(service string) (at []string) {
	p.t.Helper()
	list, _, err := p.consul.Client.Catalog().Service(service, "", nil)
	if err != nil {
		p.t.Fatal(err)
	}
	for _, s := range list {
		at = append(at, fmt.Sprintf("%s:%d", s.ServiceAddress, s.ServicePort))
	}
	slices.Sort(at)
	return at
}

// waitExported waits until the service in Consul has exactly these instances.
func (p *controlPlane) waitExported(service string, want ...string) {
	p.t.Helper()
	var got []string
	eventually(p.t, fmt.Sprintf("%s in Consul at %v", service, want), 20*time.Second, func() bool {
		got = p.catalog(service)
		return slices.Equal(got, want)
	})
}

// waitEvent waits for an Event with the reason and the text.
func (p *controlPlane) waitEvent(ns, reason, text string) {
	p.t.Helper()
	eventually(p.t, reason+" with "+text, 15*time.Second, func() bool {
		list, err := p.kube.CoreV1().Events(ns).List(p.t.Context(), metav1.ListOptions{})
		return err == nil && slices.ContainsFunc(list.Items,
			func(e corev1.Event) bool { return e.Reason == reason && strings.Contains(e.Message, text) })
	})
}

func (p *controlPlane) exports() {
	t := p.t
	http := []corev1.ServicePort{port("", 80, 8080)}
	yes := map[string]string{controller.AnnotationExport: "true"}
	p.service("web", yes, corev1.ServiceSpec{Ports: http})
	began := time.Now()
	p.setEndpoints("web", http, "10.244.1.5", "10.244.1.6", "!10.244.1.7")
	p.waitExported("web", "10.244.1.5:8080", "10.244.1.6:8080")
	t.Logf("endpoints were in Consul after %s", time.Since(began).Round(time.Millisecond))
	list, _, err := p.consul.Client.Health().Service("web", "", true, nil)
	if err != nil || len(list) != 2 {
		t.Fatalf("healthy instances in Consul: got %d, error %v, want 2", len(list), err)
	}
	if m := list[0].Service.Meta; list[0].Node.Node != "k8s-default" || m[controller.MetaSource] != "kubernetes" ||
		m[controller.MetaFabric] != deployedFabric ||
		m[controller.MetaNamespace] != "default" || m[controller.MetaCluster] == "" || m[controller.MetaService] != "web" {
		t.Errorf("exported instance: got node %+v, metadata %+v", list[0].Node, m)
	}
	p.setEndpoints("web", http, "10.244.1.6", "10.244.1.7")
	p.waitExported("web", "10.244.1.6:8080", "10.244.1.7:8080")

	// Other instances on the same node of Consul's catalog are not deleted.
	p.register("k8s-default", "127.0.0.1", &consulapi.AgentService{ID: "foreign", Service: "foreign", Port: 1}, "")

	// This includes instances that another cluster has exported to the same fabric, from a Service with the same name.
	otherCluster := map[string]string{controller.MetaSource: controller.SourceKubernetes,
		controller.MetaFabric: deployedFabric, controller.MetaCluster: "another",
		controller.MetaNamespace: "default", controller.MetaService: "web"}
	p.register("k8s-default", "127.0.0.1", &consulapi.AgentService{ID: "default/web/10.245.1.5:8080", Service: "theirs",
		Address: "10.245.1.5", Port: 8080, Meta: otherCluster}, "")

	two := []corev1.ServicePort{port("http", 80, 8080), port("admin", 81, 8081)}
	p.service("two", yes, corev1.ServiceSpec{Ports: two, ClusterIP: corev1.ClusterIPNone})
	p.setEndpoints("two", two, "10.244.1.8")
	p.waitEvent("default", "ConsulExport",
		controller.AnnotationPort+"]: the Service has several ports, but a service in Consul has one: "+
			"set this annotation to one of http, admin")
	p.annotate("service", "two", controller.AnnotationService, "console")
	p.annotate("service", "two", controller.AnnotationPort, "admin")
	p.waitExported("console", "10.244.1.8:8081")
	p.annotate("service", "two", controller.AnnotationService, "front")
	p.waitExported("front", "10.244.1.8:8081")
	p.waitExported("console")
	p.service("away", yes, corev1.ServiceSpec{Type: corev1.ServiceTypeExternalName, ExternalName: "example.com"})
	p.waitEvent("default", "ConsulExport", "spec.type: a Service of type ExternalName")

	// The annotation of a namespace applies to all its Services, except those with the value false.
	p.service("quiet", map[string]string{controller.AnnotationExport: "false"}, corev1.ServiceSpec{Ports: http})
	p.service("other", nil, corev1.ServiceSpec{Ports: http})
	p.setEndpoints("quiet", http, "10.244.1.9")
	p.setEndpoints("other", http, "10.244.1.10")
	p.annotate("namespace", "default", controller.AnnotationExport, "true")
	p.waitExported("other", "10.244.1.10:8080")
	p.annotate("namespace", "default", controller.AnnotationExport, "")
	p.waitExported("other")
	if got := p.catalog("quiet"); len(got) > 0 {
		t.Errorf("a Service with export=false is in Consul: got %v", got)
	}

	// A namespace can use only its own names, and only while nobody else uses them.
	for name, reason := range map[string]string{"vault": "may not export", "foreign": `uses the service name "foreign"`} {
		p.annotate("service", "two", controller.AnnotationService, name)
		p.waitEvent("default", "ConsulExport", reason)
	}
	p.annotate("service", "two", controller.AnnotationService, "")
	p.waitExported("two--default", "10.244.1.8:8081")
	p.register("plain", "192.0.2.10", &consulapi.AgentService{ID: "x", Service: "Two--default", Address: "a", Port: 1}, "")
	p.waitExported("two--default", "a:1")
	p.deregister("plain", "x")
	p.waitExported("two--default", "10.244.1.8:8081")

	// The instances of a deleted Service are removed.
	p.kubectl("delete", "service", "two")
	p.waitExported("two--default")
	for _, name := range []string{"foreign", "theirs"} {
		if got := p.catalog(name); len(got) != 1 {
			t.Errorf("instances of %s, which others have registered: got %v, want one", name, got)
		}
	}
	if n := p.metric("netbridge_controller_exported_instances"); n != 2 {
		t.Errorf("metric of exported instances: got %v, want 2", n)
	}
}

// register adds an instance to Consul's catalog. If status is not empty, it has a check with that status.
func (p *controlPlane) register(node, address string, s *consulapi.AgentService, status string) {
	p.t.Helper()
	reg := &consulapi.CatalogRegistration{Node: node, Address: address, Service: s, SkipNodeUpdate: true}
	if status != "" {
		reg.Check = &consulapi.AgentCheck{Node: node, CheckID: "service:" + s.ID, Name: "alive", Status: status,
			ServiceID: s.ID}
	}
	if _, err := p.consul.Client.Catalog().Register(reg, nil); err != nil {
		p.t.Fatal(err)
	}
}

func (p *controlPlane) deregister(node, id string) {
	p.t.Helper()
	if _, err := p.consul.Client.Catalog().Deregister(&consulapi.CatalogDeregistration{Node: node, ServiceID: id},
		nil); err != nil {
		p.t.Fatal(err)
	}
}

// db registers an instance of the service db on a node without other instances, with the given status.
func (p *controlPlane) db(number int, status string) {
	p.t.Helper()
	id := fmt.Sprint("db-", number)
	p.register("plain", "192.0.2.10", &consulapi.AgentService{ID: id, Service: "db",
		Address: fmt.Sprint("192.0.2.", number), Port: 5000 + number%2, Tags: []string{"t" + fmt.Sprint(number%2)}}, status)
}

// endpoints returns the endpoints of a Service as address:port, from the EndpointSlices that the controller manages.
func (p *controlPlane) endpoints(ns, name string) (at []string) {
	p.t.Helper()
	list, err := p.kube.DiscoveryV1().EndpointSlices(ns).List(p.t.Context(), metav1.ListOptions{
		LabelSelector: discoveryv1.LabelServiceName + "=" + name + "," + discoveryv1.LabelManagedBy + "=" +
			controller.Manager,
	})
	if err != nil {
		p.t.Fatal(err)
	}
	for _, s := range list.Items {
		for _, e := range s.Endpoints {
			at = append(at, fmt.Sprintf("%s:%d", e.Addresses[0], *s.Ports[0].Port))
		}
	}
	slices.Sort(at)
	return at
}

// waitImported waits until the Service has exactly these endpoints.
func (p *controlPlane) waitImported(ns, name string, want ...string) {
	p.t.Helper()
	var got []string
	eventually(p.t, fmt.Sprintf("%s/%s at %v", ns, name, want), 20*time.Second, func() bool {
		got = p.endpoints(ns, name)
		return slices.Equal(got, want)
	})
}

func (p *controlPlane) imports() {
	p.db(1, consulapi.HealthPassing)
	p.db(2, consulapi.HealthPassing)
	p.db(3, consulapi.HealthCritical)
	sql := []corev1.ServicePort{port("sql", 5432, 0)}
	db := p.service("db", map[string]string{controller.AnnotationImport: "db"}, corev1.ServiceSpec{Ports: sql})
	p.waitImported("default", "db", "192.0.2.1:5001", "192.0.2.2:5000")
	began := time.Now()
	p.db(3, consulapi.HealthPassing)
	p.waitImported("default", "db", "192.0.2.1:5001", "192.0.2.2:5000", "192.0.2.3:5001")
	p.t.Logf("a healthy instance was an endpoint after %s", time.Since(began).Round(time.Millisecond))
	list, err := p.kube.DiscoveryV1().EndpointSlices("default").List(p.t.Context(),
		metav1.ListOptions{LabelSelector: discoveryv1.LabelServiceName + "=db"})
	if err != nil || len(list.Items) != 2 || *list.Items[0].Ports[0].Name != "sql" ||
		list.Items[0].OwnerReferences[0].UID != db.UID {
		p.t.Errorf("EndpointSlices of db: got %+v, error %v, want two with port sql, owned by the Service", list.Items, err)
	}
	p.annotate("service", "db", controller.AnnotationTag, "t0")
	p.waitImported("default", "db", "192.0.2.2:5000")
	p.annotate("service", "db", controller.AnnotationTag, "")
	// If Consul reports all instances as critical, the Service has no endpoints.
	for _, n := range []int{1, 2, 3} {
		p.db(n, consulapi.HealthCritical)
	}
	p.waitImported("default", "db")
	for _, n := range []int{1, 2, 3} {
		p.db(n, consulapi.HealthPassing)
	}
	p.waitImported("default", "db", "192.0.2.1:5001", "192.0.2.2:5000", "192.0.2.3:5001")

	// Instances that were exported from this fabric are not imported, but other instances of the same service are.
	p.register("plain", "192.0.2.10", &consulapi.AgentService{ID: "web-plain", Service: "web", Port: 8000},
		consulapi.HealthPassing)
	p.service("mixed", map[string]string{controller.AnnotationImport: "web"}, corev1.ServiceSpec{Ports: sql})
	p.waitImported("default", "mixed", "192.0.2.10:8000")
	p.kubectl("delete", "service", "mixed")
	p.waitImported("default", "mixed") // the garbage collector deletes them by their owner reference
	p.deregister("plain", "web-plain")
	p.waitExported("web", "10.244.1.6:8080", "10.244.1.7:8080")

	p.service("chosen", map[string]string{controller.AnnotationImport: "db"},
		corev1.ServiceSpec{Ports: sql, Selector: map[string]string{"a": "b"}})
	p.waitEvent("default", "ConsulImport", "spec.selector: both the selector and ")
	p.service("unclear", map[string]string{controller.AnnotationImport: "db", controller.AnnotationPort: "http"},
		corev1.ServiceSpec{Ports: sql})
	p.waitEvent("default", "ConsulImport",
		controller.AnnotationPort+`]: the Service has no port "http": set this annotation to one of sql`)
	p.annotate("service", "unclear", controller.AnnotationPort, "sql")
	p.waitImported("default", "unclear", "192.0.2.1:5001", "192.0.2.2:5000", "192.0.2.3:5001")
	p.annotate("service", "unclear", controller.AnnotationImport, "")
	p.waitImported("default", "unclear")
	p.register("plain", "192.0.2.10", &consulapi.AgentService{ID: "odd", Service: "odd", Address: "host.example", Port: 1},
		"")
	p.service("odd", map[string]string{controller.AnnotationImport: "odd"}, corev1.ServiceSpec{Ports: sql})
	p.waitEvent("default", "ConsulImport", "cannot be endpoints: host.example:1")
	p.kubectl("delete", "service", "chosen", "unclear", "odd")
	p.deregister("plain", "odd")
}

// createdServices returns the Services that the controller has created in a namespace, as name:port.
func (p *controlPlane) createdServices(ns string) (names []string) {
	p.t.Helper()
	list, err := p.kube.CoreV1().Services(ns).List(p.t.Context(),
		metav1.ListOptions{LabelSelector: controller.LabelCreated + "=" + controller.Manager})
	if err != nil {
		p.t.Fatal(err)
	}
	for _, s := range list.Items {
		names = append(names, fmt.Sprintf("%s:%d", s.Name, s.Spec.Ports[0].Port))
	}
	slices.Sort(names)
	return names
}

func (p *controlPlane) waitCreated(ns string, want ...string) {
	p.t.Helper()
	eventually(p.t, fmt.Sprintf("Services %v in namespace %s", want, ns), 20*time.Second,
		func() bool { return slices.Equal(p.createdServices(ns), want) })
}

func (p *controlPlane) importsByNamespace() {
	const ns = "burst"
	p.kubectl("create", "namespace", ns)
	p.register("plain", "192.0.2.10", &consulapi.AgentService{ID: "cache", Service: "cache", Port: 6379}, "")
	p.register("plain", "192.0.2.10", &consulapi.AgentService{ID: "my_db", Service: "my_db", Port: 1}, "")
	p.annotate("namespace", ns, controller.AnnotationImport, "db, cache,later,my_db")
	p.waitCreated(ns, "cache:6379", "db:80")
	p.waitImported(ns, "cache", "192.0.2.10:6379")
	p.waitImported(ns, "db", "192.0.2.1:5001", "192.0.2.2:5000", "192.0.2.3:5001")
	p.waitEvent("default", "ConsulImport", `"my_db" is not a valid name for a Service`)
	p.register("plain", "192.0.2.10", &consulapi.AgentService{ID: "later", Service: "later", Port: 7000}, "")
	p.waitCreated(ns, "cache:6379", "db:80", "later:7000")
	// A Service is deleted when Consul no longer has the service.
	p.deregister("plain", "later")
	p.waitCreated(ns, "cache:6379", "db:80")
	p.annotate("namespace", ns, controller.AnnotationImport, "cache")
	p.waitCreated(ns, "cache:6379")
	p.waitImported(ns, "db")

	// ImportAll imports all services, except for Consul's own, those whose name another Service already has, and those
	// that were exported from this fabric.
	p.kubectl("-n", ns, "create", "service", "clusterip", "later", "--tcp=1")
	p.register("plain", "192.0.2.10", &consulapi.AgentService{ID: "later", Service: "later", Port: 7000}, "")
	p.annotate("namespace", ns, controller.AnnotationImport, controller.ImportAll)
	p.waitCreated(ns, "cache:6379", "db:80", "foreign:1")
	p.waitEvent("default", "ConsulImport", "Service later already exists")
	p.annotate("namespace", ns, controller.AnnotationImport, "")
	p.waitCreated(ns)
	p.deregister("plain", "later")
	p.deregister("plain", "my_db")
	p.deregister("k8s-default", "foreign")
}

var http8080 = []corev1.ServicePort{port("", 80, 8080)}

// checkSync checks that export and import work. n must be different in each call.
func (p *controlPlane) checkSync(n int) {
	p.t.Helper()
	addr := fmt.Sprint("10.244.9.", n)
	p.setEndpoints("web", http8080, addr)
	p.waitExported("web", addr+":8080")
	p.db(100+n, consulapi.HealthPassing)
	want := []string{"192.0.2.1:5001", "192.0.2.2:5000", "192.0.2.3:5001", fmt.Sprintf("192.0.2.%d:%d", 100+n, 5000+n%2)}
	slices.Sort(want)
	p.waitImported("default", "db", want...)
	p.deregister("plain", fmt.Sprint("db-", 100+n))
	p.waitImported("default", "db", "192.0.2.1:5001", "192.0.2.2:5000", "192.0.2.3:5001")
}

// leaderKilled kills the leader, which cannot release its Lease.
func (p *controlPlane) leaderKilled() {
	first := p.leader()
	if first == nil {
		p.t.Fatal("no controller is the leader")
	}
	first.kill()
	began := time.Now()
	p.checkSync(1)
	p.t.Logf("the other replica took over after %s", time.Since(began).Round(time.Millisecond))
	if now := p.leader(); now == nil || now == first {
		p.t.Errorf("got leader %v, want the other replica", now)
	}
	first.start()
	eventually(p.t, "ready replica", 20*time.Second, first.ready)
}

func (p *controlPlane) apiServerRestarted(worker *host) {
	if err := p.c.Kill(p.t.Context(), devcluster.APIServer); err != nil {
		p.t.Fatal(err)
	}
	// Wait until both replicas have lost the Lease.
	eventually(p.t, "loss of the Lease", 20*time.Second, func() bool {
		return !slices.ContainsFunc(p.replicas, func(r *replica) bool { return r.metric("netbridge_controller_leader") != 0 })
	})
	if got := p.catalog("web"); len(got) != 1 {
		p.t.Errorf("instances of web without the API server: got %v, want one", got)
	}
	if err := p.c.Start(p.t.Context(), devcluster.APIServer); err != nil {
		p.t.Fatal(err)
	}
	p.checkSync(2)
	if st, err := worker.status(); err != nil || len(st.Problems) > 0 {
		p.t.Errorf("agent after the API server's restart: got status %+v, error %v, want no problems", st, err)
	}
}

func (p *controlPlane) consulRestarted() {
	before := p.endpoints("default", "db")
	p.consul.Stop()
	p.setEndpoints("web", http8080, "10.244.9.77") // must be exported when Consul is back
	if got := p.endpoints("default", "db"); !slices.Equal(got, before) {
		p.t.Errorf("endpoints without Consul: got %v, want %v", got, before)
	}
	p.consul.Up()
	p.waitExported("web", "10.244.9.77:8080")
	p.checkSync(3)
}

// consulRightsReduced removes rights of the controller's token. The controller must not delete the endpoints of
// services that the token can no longer read.
func (p *controlPlane) consulRightsReduced() {
	t := p.t
	policy, _, err := p.consul.Client.ACL().PolicyReadByName("controller", nil)
	if err != nil {
		t.Fatal(err)
	}
	write := func(rules string) {
		t.Helper()
		policy.Rules = rules
		if _, _, err := p.consul.Client.ACL().PolicyUpdate(policy, nil); err != nil {
			t.Fatal(err)
		}
	}
	before := p.endpoints("default", "db")
	write(strings.Replace(p.policies["controller"], `service_prefix ""`, `service_prefix "web"`, 1))
	// A blocking query keeps the rights from its start, and does not return when services become unreadable. The next
	// query starts within a minute (package consulwatch).
	eventually(t, "warning", 80*time.Second, func() bool { return p.logged("the token may not read all of the answer") })
	p.db(2, consulapi.HealthCritical)
	if got := p.endpoints("default", "db"); !slices.Equal(got, before) {
		t.Errorf("endpoints of an unreadable service: got %v, want %v", got, before)
	}
	write(p.policies["controller"])
	p.waitImported("default", "db", "192.0.2.1:5001", "192.0.2.3:5001")
	p.db(2, consulapi.HealthPassing)
	p.waitImported("default", "db", before...)
}

// consulEmptied restarts Consul without any data.
func (p *controlPlane) consulEmptied() {
	t := p.t
	before := p.endpoints("default", "db")
	// After the loss, Consul has only our exported instances of "web". The imported instance must stay, too.
	plain := &consulapi.AgentService{ID: "web-plain", Service: "web", Port: 8000}
	p.register("plain", "192.0.2.10", plain, consulapi.HealthPassing)
	p.service("mixed", map[string]string{controller.AnnotationImport: "web"},
		corev1.ServiceSpec{Ports: []corev1.ServicePort{port("http", 80, 0)}})
	p.waitImported("default", "mixed", "192.0.2.10:8000")
	p.consul.Wipe()
	for name := range p.policies {
		p.grant(name)
	}
	// The controller exports the Services again.
	p.waitExported("web", "10.244.9.3:8080")
	// Consul no longer has the imported services, but the controller detects that Consul has lost its state.
	eventually(t, "warning", 20*time.Second, func() bool { return p.logged("Consul may have lost its state") })
	if got := p.endpoints("default", "db"); !slices.Equal(got, before) {
		t.Errorf("endpoints after Consul lost its state: got %v, want %v", got, before)
	}
	if err := p.registry.SetSettings(t.Context(), p.settings); err != nil {
		t.Fatal(err)
	}
	eventually(t, "hold", 20*time.Second, func() bool { return p.metric(`netbridge_controller_held{task="import"}`) == 2 })
	if got := p.endpoints("default", "db"); !slices.Equal(got, before) {
		t.Errorf("endpoints during the hold: got %v, want %v", got, before)
	}
	p.waitImported("default", "mixed", "192.0.2.10:8000")
	p.kubectl("delete", "service", "mixed")
	for _, n := range []int{1, 2, 3} {
		p.db(n, consulapi.HealthPassing)
	}
	eventually(t, "end of the hold", 20*time.Second,
		func() bool { return p.metric(`netbridge_controller_held{task="import"}`) == 0 })
	p.checkSync(4)
}

// massDelete deletes most Services and most imported services at once. The controller must wait for the hold time
// before it deletes their copies.
func (p *controlPlane) massDelete() {
	t := p.t
	names := []string{"web"}
	for _, name := range []string{"a", "b", "c"} {
		names = append(names, "mass-"+name)
		p.service("mass-"+name, map[string]string{controller.AnnotationExport: "true"}, corev1.ServiceSpec{Ports: http8080})
		p.setEndpoints("mass-"+name, http8080, "10.244.8.1")
		p.waitExported("mass-"+name, "10.244.8.1:8080")
	}
	// kubectl deletes one Service after the other, and a running controller could see each deletion alone.
	for _, r := range p.replicas {
		r.kill()
	}
	p.kubectl(append([]string{"delete", "service"}, names[1:]...)...)
	began := time.Now()
	for _, r := range p.replicas {
		r.start()
	}
	eventually(t, "leader", 20*time.Second, func() bool { return p.leader() != nil })
	eventually(t, "hold", 10*time.Second, func() bool { return p.metric(`netbridge_controller_held{task="export"}`) == 3 })
	for _, name := range names {
		if got := p.catalog(name); len(got) != 1 {
			t.Errorf("instances of %s during the hold: got %v, want one", name, got)
		}
	}
	// A Service that is created again within the hold time keeps its instance. The others are deleted.
	p.service("mass-a", map[string]string{controller.AnnotationExport: "true"}, corev1.ServiceSpec{Ports: http8080})
	p.setEndpoints("mass-a", http8080, "10.244.8.1")
	p.waitExported("mass-b")
	p.waitExported("mass-c")
	if held := time.Since(began); held < holdTime {
		t.Errorf("deleted after %s, want at least %s", held, holdTime)
	}
	p.waitExported("mass-a", "10.244.8.1:8080")

	for _, name := range []string{"x", "y"} {
		p.register("plain", "192.0.2.10", &consulapi.AgentService{ID: name, Service: name, Port: 9000}, "")
		p.service(name, map[string]string{controller.AnnotationImport: name}, corev1.ServiceSpec{Ports: http8080})
		p.waitImported("default", name, "192.0.2.10:9000")
	}
	began = time.Now()
	if _, err := p.consul.Client.Catalog().Deregister(&consulapi.CatalogDeregistration{Node: "plain"}, nil); err != nil {
		t.Fatal(err)
	}
	eventually(t, "hold", 10*time.Second, func() bool { return p.metric(`netbridge_controller_held{task="import"}`) == 3 })
	for _, name := range []string{"x", "y", "db"} {
		if len(p.endpoints("default", name)) == 0 {
			t.Errorf("%s has no endpoints during the hold", name)
		}
	}
	p.waitImported("default", "x")
	p.waitImported("default", "db")
	if held := time.Since(began); held < holdTime {
		t.Errorf("deleted after %s, want at least %s", held, holdTime)
	}
}

// agentOfAClient runs the agent on the Nomad client with the job from deploy/nomad. It returns the node's ID.
func (p *controlPlane) agentOfAClient() fabric.ID {
	t := p.t
	agentToken := p.consulToken("nomad-agent", "netbridge-agent.hcl", nil)
	secret, err := os.ReadFile(agentToken)
	if err != nil {
		t.Fatal(err)
	}
	_, _, err = p.nomad.Variables().Create(&nomadapi.Variable{Path: "nomad/jobs/netbridge", Items: nomadapi.VariableItems{
		"consul_token": string(secret), "nomad_token": p.nomadToken("netbridge-agent", "netbridge-agent.hcl"),
	}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	bin, socket := filepath.Join(p.dir, "cni-bin"), filepath.Join(p.dir, "client.sock")
	args := []string{"job", "run", "-detach", "-address", p.c.NomadAddress(), "-token", p.managementToken()}
	for key, value := range map[string]string{
		"consul_address": "http://" + machineAddress +
			":8500", "nomad_address": fmt.Sprintf("http://127.0.0.1:%d", p.c.Ports.NomadClientHTTP),
		"program_dir": filepath.Dir(program), "cni_bin_dir": bin, "cni_config_dir": p.cniConfig(),
		"state_dir": filepath.Join(p.dir, "client-state"), "socket": socket,
	} {
		args = append(args, "-var", key+"="+value)
	}
	// The worker's agent uses the same device on this machine.
	for _, h := range p.hosts {
		h.kill()
	}
	if out, err := exec.CommandContext(t.Context(), "nomad", append(args, agentJob)...).CombinedOutput(); err != nil {
		t.Fatalf("nomad job run: %v\n%s", err, out)
	}
	var st agent.Status
	eventually(t, "agent from the job", 40*time.Second, func() bool {
		st, err = statusAt(socket)
		return err == nil && len(st.Own.CIDRs) == 1 && st.Consul == ""
	})
	if _, err := os.Stat(filepath.Join(bin, "netbridge-ipam")); err != nil {
		t.Error(err)
	}
	eventually(t, "CNI network", 10*time.Second, func() bool {
		_, err := os.Stat(filepath.Join(p.cniConfig(), "netbridge.conflist"))
		return err == nil
	})
	if err := p.c.Signal(devcluster.NomadClient, syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	eventually(t, "report that the client is ready", 40*time.Second, func() bool {
		r := readiness.AskNetwork(t.Context(), st.ID.Name())
		return r != nil && r.Cause == "" && r.Meta[agent.MetaKey] == agent.MetaReady
	})
	return st.ID
}

// collects tests that the controller deletes exactly the records of lost nodes.
func (p *controlPlane) collects(client fabric.ID) {
	t := p.t
	n, err := p.kube.CoreV1().Nodes().Get(t.Context(), workerName, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	self := fabric.ID("k8s/" + n.UID)
	// The agents are stopped for longer than collect.after, but their machines exist.
	eventually(t, "outdated LastSeen of both nodes", 20*time.Second, func() bool {
		all, err := p.registry.Records(t.Context())
		return err == nil && time.Since(all[client].LastSeen) > 2*collectAfter &&
			time.Since(all[self].LastSeen) > 2*collectAfter
	})
	if !p.hasRecord(client) || !p.hasRecord(self) {
		t.Fatal("the record of an existing node was deleted")
	}

	neverSeen := fabric.ID("nomad/never-seen")
	if _, err := p.registry.Claim(t.Context(), registry.Request{ID: neverSeen, Settings: p.settings, Blocks: 1, MTU: 1450,
		Endpoint: netip.MustParseAddr("192.0.2.9")}); err != nil {
		t.Fatal(err)
	}
	// Four nodes that do not exist in Nomad are more than half, so the controller waits for the hold time.
	had := map[fabric.ID]fabric.Node{}
	var seen consulapi.KVTxnOps
	for n := range 4 {
		id := fabric.ID(fmt.Sprint("nomad/forgotten-", n))
		node, err := p.registry.Claim(t.Context(), registry.Request{ID: id, Settings: p.settings, Blocks: 1, MTU: 1450,
			Endpoint: netip.AddrFrom4([4]byte{192, 0, 2, byte(n + 1)})})
		if err != nil {
			t.Fatal(err)
		}
		had[id] = node
		seen = append(seen, &consulapi.KVTxnOp{Verb: consulapi.KVSet, Key: "netbridge/v1/default/seen/" + string(id),
			Value: []byte(time.Now().Add(-time.Hour).Format(time.RFC3339Nano))})
	}
	began := time.Now()
	if ok, _, _, err := p.consul.Client.KV().Txn(seen, nil); err != nil || !ok {
		t.Fatal(ok, err)
	}
	for id := range had {
		eventually(t, "deletion of "+string(id), 40*time.Second, func() bool { return !p.hasRecord(id) })
	}
	if took := time.Since(began); took < holdTime {
		t.Errorf("most records were deleted after %s, want at least %s", took, holdTime)
	}
	if !p.hasRecord(neverSeen) {
		t.Error("a record without LastSeen was deleted")
	}
	// A node that returns gets the same addresses.
	for id, node := range had {
		back, err := p.registry.Claim(t.Context(), registry.Request{ID: id, Settings: p.settings, Blocks: 1, MTU: 1450,
			Endpoint: node.Endpoint, Held: node.CIDRs, HeldHost: node.Host})
		if err != nil || !back.Equal(node) {
			t.Errorf("%s: got %v, error %v, want %v", id, back, err, node)
		}
	}

	p.clientDown(client)

	// The record of a deleted Node is deleted.
	if err := p.kube.CoreV1().Nodes().Delete(t.Context(), workerName, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	// An API server without any Node may be the wrong one, so nothing is deleted.
	eventually(t, "warning", 20*time.Second, func() bool { return p.logged("the API server has no nodes at all") })
	if !p.hasRecord(self) {
		t.Error("a record was deleted although the API server has no nodes")
	}
	other := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "worker-2"}}
	if _, err := p.kube.CoreV1().Nodes().Create(t.Context(), other, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "deletion of "+string(self), 30*time.Second, func() bool { return !p.hasRecord(self) })
}

// clientDown stops the client. While Nomad waits for its allocations, the record must not be deleted.
func (p *controlPlane) clientDown(client fabric.ID) {
	t := p.t
	node := strings.TrimPrefix(string(client), "nomad/")
	j := job(t, "waits", 1, node)
	j.Constraints, j.TaskGroups[0].Networks = nil, nil
	//lint:ignore SA1019 Nomad 1.6 has no disconnect block
	j.TaskGroups[0].MaxClientDisconnect = new(12 * time.Second)
	j.TaskGroups[0].Tasks[0].Config = map[string]any{"command": "/bin/sleep", "args": []string{"600"}}
	if _, _, err := p.nomad.Jobs().Register(j, nil); err != nil {
		t.Fatal(err)
	}
	eventually(t, "running allocation", 30*time.Second, func() bool {
		list, _, err := p.nomad.Jobs().Allocations("waits", false, nil)
		return err == nil && len(list) == 1 && list[0].ClientStatus == "running"
	})
	if err := p.c.Kill(t.Context(), devcluster.NomadClient); err != nil {
		t.Fatal(err)
	}
	killAll(processesOf(program + " agent --config="))
	status := func() string {
		info, _, err := p.nomad.Nodes().Info(node, nil)
		if err != nil {
			return err.Error()
		}
		return info.Status
	}
	eventually(t, "disconnected client", 30*time.Second,
		func() bool { return status() == nomadapi.NodeStatusDisconnected })
	last := ""
	eventually(t, "deletion of the client's record", 60*time.Second, func() bool {
		last = status()
		return !p.hasRecord(client)
	})
	if last == nomadapi.NodeStatusDisconnected || status() != nomadapi.NodeStatusDown {
		t.Errorf("the record was deleted when the client's status in Nomad was %s, want %s", last, nomadapi.NodeStatusDown)
	}
	if err := p.c.Start(t.Context(), devcluster.NomadClient); err != nil {
		t.Fatal(err)
	}
}
