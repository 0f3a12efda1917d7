package netbridge

import (
	"encoding/base64"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

// The default ranges, as in docs/network/outside-traffic.md.
const burstRange, hostRange = "10.77.0.0/16", "10.78.0.0/20"

// outsideScene has the two pods of examples/pod-network. The machine is the Nomad client. For the regular node, it is
// also a caller from outside the cluster.
type outsideScene struct {
	policyScene
	here               *netlab.NS
	inCluster, onNomad *corev1.Pod
}

// testOutsideTraffic tests docs/network/outside-traffic.md.
func testOutsideTraffic(t *testing.T, c *devcluster.Cluster, here *netlab.NS, inCluster, onNomad *corev1.Pod) {
	s := outsideScene{policyScene{T: t, c: c}, here, inCluster, onNomad}
	kubectl(t, c, "label", "pod", inCluster.Name, onNomad.Name, "side=any")
	defer kubectl(t, c, "delete", "pods,services,ingresses,networkpolicies", "-l", "test=outside", "--wait=false")
	s.apply(cloudPod)
	s.apply(trapObjects)
	s.loadBalancers()
	s.cloudTokens()
	s.warnings()
	s.nodePorts() // last, because it adds a policy
}

func (s outsideScene) field(object, path string) string {
	return kubectl(s.T, s.c, "get", object, "-o=jsonpath={"+path+"}")
}

// service creates a Service for the pods of an app.
func (s outsideScene) service(name, app, spec string) {
	s.apply(fmt.Sprintf("{apiVersion: v1, kind: Service, metadata: {name: %s, labels: {test: outside}}, "+
		"spec: {selector: {app: %s}, ports: [{port: 80, targetPort: 8080}], %s}}", name, app, spec))
}

// balancer creates a Service with externalTrafficPolicy: Local, and gives it an address as a load balancer does.
func (s outsideScene) balancer(name, app, address string) {
	s.service(name, app, "type: LoadBalancer, externalTrafficPolicy: Local")
	kubectl(s.T, s.c, "patch", "service", name, "--subresource=status", "--type=merge", "-p",
		fmt.Sprintf(`{"status": {"loadBalancer": {"ingress": [{"ip": %q, "ipMode": "VIP"}]}}}`, address))
}

// A caller runs a shell command at some place, and returns its output.
type caller func(command string) string

func (s outsideScene) inPod(p *corev1.Pod) caller {
	return func(command string) string { return tryKubectl(s.c, "exec", p.Name, "--", "sh", "-c", command) }
}

func (s outsideScene) onClient(command string) string {
	out, _ := exec.CommandContext(s.Context(), "busybox", "sh", "-c", command).Output() // empty if the call fails
	return string(out)
}

func (s outsideScene) onNode(command string) string {
	out, _ := s.c.OnPremCommand(s.Context(), "busybox", "sh", "-c", command).Output() // empty if the call fails
	return string(out)
}

// source calls an address, and returns the source that the pod behind it sees. It is invalid if no pod answers.
func (from caller) source(address, port string) netip.Addr {
	out := from(`printf 'GET ` + who + ` HTTP/1.0\r\n\r\n' | busybox nc -w 1 ` + address + " " + port)
	_, seen, _ := strings.Cut(out, "called by ")
	source, _ := netip.ParseAddr(strings.TrimSpace(seen))
	return source
}

// arrives waits until a call is answered, and checks its source.
func (s outsideScene) arrives(what string, from caller, address, port, sources string) {
	s.Helper()
	var source netip.Addr
	eventually(s.T, "answer for "+what, 20*time.Second, func() bool {
		source = from.source(address, port)
		return source.IsValid()
	})
	if !netip.MustParsePrefix(sources).Contains(source) {
		s.Errorf("%s: got the source %s, want one in %s", what, source, sources)
	}
}

func (s outsideScene) fails(what string, from caller, address, port string) {
	s.Helper()
	eventually(s.T, "failure of "+what, 20*time.Second, func() bool { return !from.source(address, port).IsValid() })
}

func (s outsideScene) loadBalancers() {
	const edge, back = "203.0.113.1", "203.0.113.2"
	s.balancer("edge", "in-cluster", edge)
	s.balancer("back", "on-nomad", back)
	nomadPod, own := s.inPod(s.onNomad), s.onNomad.Status.PodIP+"/32"
	s.arrives("a pod on Nomad that calls a LoadBalancer", nomadPod, edge, "80", own)
	// Without a rule on the node, the call takes the default route and is masqueraded. That route leads to the client,
	// whose own kube-proxy can be faster, and then answers.
	eventually(s.T, "rule of the node's kube-proxy", 20*time.Second, func() bool {
		return strings.Contains(s.onNode("nft list map ip kube-proxy service-ips"), back+" ")
	})
	s.arrives("a regular pod that calls a LoadBalancer", s.inPod(s.inCluster), back, "80", s.inCluster.Status.PodIP+"/32")

	// The machine has no default route, which would give its own calls their first source address.
	for _, address := range []string{edge, s.field("service/edge", ".spec.clusterIP")} {
		route := address + " via " + s.inCluster.Status.HostIP
		s.here.Run("ip route add " + route)
		s.arrives("a client that calls "+address, s.onClient, address, "80", hostRange)
		s.here.Run("ip route delete " + route)
	}

	allow := func(ranges string) {
		kubectl(s.T, s.c, "patch", "service", "edge", "-p", `{"spec": {"loadBalancerSourceRanges": [`+ranges+`]}}`)
	}
	allow(`"10.244.0.0/16"`)
	s.fails("a call that loadBalancerSourceRanges lacks", nomadPod, edge, "80")
	allow(`"10.244.0.0/16", "` + burstRange + `"`)
	s.arrives("a call that loadBalancerSourceRanges has", nomadPod, edge, "80", own)
}

func (s outsideScene) nodePorts() {
	s.service("door", "on-nomad", "type: NodePort")
	node, port := s.inCluster.Status.HostIP, s.field("service/door", ".spec.ports[0].nodePort")
	clusterIP := s.field("service/door", ".spec.clusterIP")
	s.arrives("a call to the node port of a regular node", s.onClient, node, port, hostRange)
	s.arrives("a regular node that calls a Service", s.onNode, clusterIP, "80", hostRange)
	s.arrives("a regular node that calls a pod", s.onNode, s.onNomad.Status.PodIP, "8080", hostRange)

	// After the first call, the client's kube-proxy has the Service.
	s.arrives("a pod that calls its own Service", s.inPod(s.onNomad), clusterIP, "80", "0.0.0.0/0")
	virtual := s.field("node/"+devcluster.VirtualNode, `.status.addresses[?(@.type=="InternalIP")].address`)
	if caller(s.onClient).source(virtual, port).IsValid() {
		s.Errorf("the address %s of the virtual node has a node port, which it lacks in an installation", virtual)
	}

	allow := func(ranges ...string) {
		s.apply(`{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: door, labels: {test: outside}},
spec: {podSelector: {matchLabels: {app: on-nomad}},
ingress: [{from: [{ipBlock: {cidr: ` + strings.Join(ranges, "}}, {ipBlock: {cidr: ") + `}}]}]}}`)
	}
	allow(netip.PrefixFrom(netip.MustParseAddr(node), 24).Masked().String(), "10.244.0.0/16", burstRange)
	s.fails("a call through a node, if the policy allows nodes and pods", s.onClient, node, port)
	allow(hostRange)
	s.arrives("a call through a node, if the policy allows hostCIDR", s.onClient, node, port, hostRange)
}

// cloudPod has the additions of several webhooks: of IRSA, EKS Pod Identity, Azure's Workload Identity, and AWS's
// controller for load balancers.
const cloudPod = `
apiVersion: v1
kind: Pod
metadata: {name: cloud, labels: {test: outside}}
spec:
  nodeName: nomad
  terminationGracePeriodSeconds: 1
  readinessGates: [{conditionType: target-health.elbv2.k8s.aws/k8s-default-web-0123456789}]
  containers:
    - name: c
      image: busybox:1.36
      command: [sleep, 1d]
      securityContext: {runAsUser: 1000}
      env:
        - {name: AWS_WEB_IDENTITY_TOKEN_FILE, value: /var/run/secrets/eks.amazonaws.com/serviceaccount/token}
        - {name: AZURE_FEDERATED_TOKEN_FILE, value: /var/run/secrets/azure/tokens/azure-identity-token}
        - {name: AWS_CONTAINER_CREDENTIALS_FULL_URI, value: "http://169.254.170.23/v1/credentials"}
      volumeMounts:
        - {name: aws-iam-token, mountPath: /var/run/secrets/eks.amazonaws.com/serviceaccount, readOnly: true}
        - {name: azure-identity-token, mountPath: /var/run/secrets/azure/tokens, readOnly: true}
  volumes:
    - name: aws-iam-token
      projected:
        sources: [{serviceAccountToken: {audience: sts.amazonaws.com, expirationSeconds: 86400, path: token}}]
    - name: azure-identity-token
      projected:
        sources:
          - serviceAccountToken:
              {audience: "api://AzureADTokenExchange", expirationSeconds: 3600, path: azure-identity-token}
`

// cloudTokens checks what a cloud compares with its rules: the audience and the subject of the pod's token.
func (s outsideScene) cloudTokens() {
	kubectl(s.T, s.c, "wait", "pod/cloud", "--for=condition=ContainersReady", "--timeout=60s")
	for variable, audience := range map[string]string{
		"AWS_WEB_IDENTITY_TOKEN_FILE": "sts.amazonaws.com", "AZURE_FEDERATED_TOKEN_FILE": "api://AzureADTokenExchange",
	} {
		claims, err := base64.RawURLEncoding.DecodeString(
			kubectl(s.T, s.c, "exec", "cloud", "--", "sh", "-c", "cut -d. -f2 $"+variable))
		for _, want := range []string{`"aud":["` + audience + `"]`, `"sub":"system:serviceaccount:default:default"`} {
			if err != nil || !strings.Contains(string(claims), want) {
				s.Errorf("%s: got the claims %s and the error %v, want %s", variable, claims, err, want)
			}
		}
	}
}

// trapObjects has Services for [outsideScene.warnings]. The name of those that must get no warning begins with fine.
const trapObjects = `
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Service, metadata: {name: mixed, labels: &test {test: outside}},
   spec: {type: NodePort, externalTrafficPolicy: Local, selector: {side: any},
          ports: &ports [{port: 80, targetPort: 8080}]}}
- {apiVersion: v1, kind: Service, metadata: {name: agent, labels: *test},
   spec: {internalTrafficPolicy: Local, selector: {app: in-cluster}, ports: *ports}}
- {apiVersion: v1, kind: Service, metadata: {name: fine-on-both-sides, labels: *test},
   spec: {internalTrafficPolicy: Local, selector: {side: any}, ports: *ports}}
- apiVersion: v1
  kind: Service
  metadata: {name: nlb, labels: *test,
             annotations: &nlb {service.beta.kubernetes.io/aws-load-balancer-nlb-target-type: ip}}
  spec: {type: LoadBalancer, selector: {app: on-nomad}, ports: *ports}
- {apiVersion: v1, kind: Service, metadata: {name: fine-nlb, labels: *test, annotations: *nlb},
   spec: {type: LoadBalancer, selector: {app: in-cluster}, ports: *ports}}
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata: {name: alb, labels: *test, annotations: {alb.ingress.kubernetes.io/target-type: ip}}
  spec: {rules: [{http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: alb, port: {number: 80}}}}]}}]}
- {apiVersion: v1, kind: Service, metadata: {name: alb, labels: *test}, spec: {selector: {side: any}, ports: *ports}}
- apiVersion: v1
  kind: Service
  metadata: {name: nodes, labels: *test, annotations: {traefik.ingress.kubernetes.io/service.nodeportlb: "true"}}
  spec: {type: NodePort, selector: {app: in-cluster}, ports: *ports}
`

func (s outsideScene) warnings() {
	// The warnings are true.
	nomadPod := s.inPod(s.onNomad)
	s.arrives("a Local Service with a pod on Nomad", nomadPod, s.field("service/fine-on-both-sides", ".spec.clusterIP"),
		"80", "0.0.0.0/0")
	s.fails("a call to a Local Service without one", nomadPod, s.field("service/agent", ".spec.clusterIP"), "80")

	want := []string{
		"LoadBalancerTargetsPods alb", "LoadBalancerTargetsPods cloud", "LoadBalancerTargetsPods nlb",
		"LocalTrafficPolicy agent", "LocalTrafficPolicy back", "LocalTrafficPolicy mixed",
		"NoIdentityAgent cloud", "VirtualNodeAddress nodes",
	}
	var got []string
	defer func() {
		if s.Failed() {
			s.Logf("got the warnings %q, want %q", got, want)
		}
	}()
	eventually(s.T, "warnings", 30*time.Second, func() bool {
		got = strings.Split(s.field("events", `range .items[*]}{.reason} {.involvedObject.name},{end`), ",")
		got = slices.DeleteFunc(got, func(event string) bool {
			reason, _, _ := strings.Cut(event, " ")
			return !slices.ContainsFunc(want, func(w string) bool { return strings.HasPrefix(w, reason+" ") })
		})
		slices.Sort(got)
		got = slices.Compact(got)
		return slices.Equal(got, want)
	})
}
