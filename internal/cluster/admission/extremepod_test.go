package admission

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// extremePod makes a pod that the API server accepts, with values at the ends of their ranges, and its inputs.
type extremePod struct {
	*rand.Rand
	pod *corev1.Pod
	in  translate.Inputs
	// plain is true for a pod of containers without a sandbox.
	plain, vm bool
	// serial makes names and host ports unique.
	serial int
}

func oneOf[T any](g *extremePod, values ...T) T { return values[g.IntN(len(values))] }

// maybe returns nil or one of the values.
func maybe[T any](g *extremePod, values ...T) *T {
	if g.chance(2) {
		return nil
	}
	return new(oneOf(g, values...))
}

func (g *extremePod) chance(oneIn int) bool { return g.IntN(oneIn) == 0 }

// count is usually small, and sometimes the most.
func (g *extremePod) count(most int) int {
	if g.chance(30) {
		return most
	}
	return g.IntN(3)
}

// name returns a new name, which is short or as long as possible.
func (g *extremePod) name(longest int) string {
	g.serial++
	name := fmt.Sprint("n", g.serial)
	return name + strings.Repeat("x", oneOf(g, 0, longest-len(name)))
}

func newExtremePod(seed uint64, class string) (*corev1.Pod, translate.Inputs) {
	g := &extremePod{Rand: rand.New(rand.NewPCG(seed, 0)), in: openInputs(), plain: class == "", vm: class == "nomad-vm"}
	g.node()
	g.pod = &corev1.Pod{ObjectMeta: metav1.ObjectMeta{
		Name: g.name(253), Namespace: g.name(63), UID: "0b5e0d5c-0000-4000-8000-000000000000",
		Annotations: map[string]string{},
	}}
	if g.chance(2) {
		g.pod.OwnerReferences = []metav1.OwnerReference{{
			APIVersion: "v1", Kind: g.name(63), Name: g.name(oneOf(g, 253, 5000)), UID: "1", Controller: new(true),
		}}
	}
	if !g.plain {
		g.pod.Spec.RuntimeClassName = &class
	}
	g.spec()
	g.placement(translate.AnnotationConstraints)
	g.placement(translate.AnnotationAffinities)
	g.volumes()
	g.containers()
	return g.pod, g.in
}

func (g *extremePod) node() {
	n := &g.in.Node
	g.in.Cluster, n.Nomad = g.name(20), "1.6.3"
	n.MemoryOversubscription, n.KVM, n.Agent = g.chance(2), g.chance(2), oneOf(g, 0, 0, translate.OldestAgent)
	n.Network, n.MHzPerCore = oneOf(g, translate.NetworkBridge, translate.NetworkNetbridge), oneOf(g, 1, 1000, 5000)
	if g.plain && g.chance(8) {
		n.Network = translate.NetworkHost
	}
	g.in.Secrets, g.in.Claims = translate.Keys{"s": {"k"}}, map[string]translate.Claim{}
}

func (g *extremePod) grace() *int64 {
	const week = 7 * 24 * 3600
	return maybe[int64](g, 1, 600, 601, week, math.MaxInt32, math.MaxInt64/1_000_000_000+1, math.MaxInt64)
}

func (g *extremePod) spec() {
	s := &g.pod.Spec
	s.RestartPolicy = oneOf(g, corev1.RestartPolicyAlways, corev1.RestartPolicyOnFailure, corev1.RestartPolicyNever)
	s.TerminationGracePeriodSeconds = oneOf(g, g.grace(), g.grace(), new(int64(0)))
	s.ActiveDeadlineSeconds = maybe[int64](g, 1, math.MaxInt32)
	s.Priority = maybe[int32](g, math.MinInt32, -1, 1, 1_000_000_000, 2_000_001_000)
	s.Hostname, s.Subdomain = oneOf(g, "", g.name(63)), oneOf(g, "", g.name(63))
	switch g.IntN(8) {
	case 0:
		s.HostnameOverride = new(oneOf(g, g.name(64), "a."+g.name(62)))
	case 1:
		s.SetHostnameAsFQDN = new(true)
	case 2:
		s.HostNetwork = g.plain
	}
	if g.chance(4) {
		s.Overhead = corev1.ResourceList{"cpu": g.amount("1m", "1e6"), "memory": g.amount("1", "1Gi", "4Ei")}
	}
	if g.chance(2) {
		s.ImagePullSecrets = []corev1.LocalObjectReference{{Name: "s"}}
	}
	s.DNSPolicy = oneOf(g, corev1.DNSClusterFirst, corev1.DNSClusterFirstWithHostNet, corev1.DNSDefault, corev1.DNSNone)
	if s.DNSPolicy == corev1.DNSNone || g.chance(2) {
		s.DNSConfig = &corev1.PodDNSConfig{Nameservers: []string{"192.0.2.1", "2001:db8::1", "192.0.2.3"}[:1+g.IntN(3)]}
		for range g.count(32) {
			s.DNSConfig.Searches = append(s.DNSConfig.Searches, g.name(62)+".")
			option := corev1.PodDNSConfigOption{Name: g.name(60), Value: maybe(g, "", " ")}
			s.DNSConfig.Options = append(s.DNSConfig.Options, option)
		}
	}
	if g.plain && g.chance(6) {
		s.Resources = &corev1.ResourceRequirements{Limits: corev1.ResourceList{
			"cpu": g.amount("1m", "1", "1e6"), "memory": g.amount("1", "64Mi", "4Ei"),
		}}
	}
}

// placement sets an annotation for Nomad's scheduler. The API server accepts any text there.
func (g *extremePod) placement(annotation string) {
	if !g.chance(4) {
		return
	}
	data, _ := json.Marshal([]any{g.rule(annotation)})
	g.pod.Annotations[annotation] = string(data)
}

func (g *extremePod) rule(annotation string) map[string]any {
	operator := oneOf(g, "=", "not", ">=", "set_contains_any", "is_set", "is_not_set",
		"regexp", "regexp", "version", "version", "semver", "semver")
	value := oneOf(g, "", ">= ", "~>", "!=", "v", "==") + "1"
	for range g.IntN(4) {
		value += oneOf(g, ".2", ".", "-", "-rc1", "beta", "+a", "+", ", <3", ",", " ", "~", "(", "[a-z]", `\pL`, `(?<n>a)`,
			`\p{greek}`, `\p{Letter}`, `\p{ASCII}`, `\pl`, `\P{LC}`, "99999999999999999999", "${meta.a}")
	}
	rule := map[string]any{"attribute": "${meta.a}", "operator": operator}
	if !strings.HasPrefix(operator, "is_") {
		rule["value"] = value
	}
	if annotation == translate.AnnotationAffinities {
		rule["weight"] = oneOf(g, -100, -1, 1, 100)
	}
	return rule
}

func (g *extremePod) volumes() {
	for range g.count(300) {
		v := corev1.Volume{Name: g.name(63)}
		switch g.IntN(3) {
		case 0:
			v.EmptyDir = &corev1.EmptyDirVolumeSource{SizeLimit: new(g.amount("1", "4Ei"))}
		case 1:
			v.Secret = &corev1.SecretVolumeSource{SecretName: "s"}
		default:
			v.PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: g.claim(), ReadOnly: g.chance(4)}
		}
		g.pod.Spec.Volumes = append(g.pod.Spec.Volumes, v)
	}
}

// claim adds a claim on a volume of the agent, a host volume of Nomad, or a volume of Nomad's CSI.
func (g *extremePod) claim() (name string) {
	csi := &corev1.CSIPersistentVolumeSource{Driver: translate.CSIDriverHostVolume, VolumeHandle: g.name(128)}
	switch {
	case g.chance(2):
		csi.VolumeAttributes = map[string]string{translate.AttributeClient: "client"}
	case g.chance(2) && !g.vm:
		csi.Driver, csi.FSType = translate.CSIDriverNomad, oneOf(g, "", "ext4")
	}
	modes := []corev1.PersistentVolumeAccessMode{
		oneOf(g, corev1.ReadWriteOnce, corev1.ReadWriteOncePod, corev1.ReadWriteMany, corev1.ReadOnlyMany),
	}
	name = g.name(253)
	g.in.Claims[name] = translate.Claim{AccessModes: modes, Paths: []string{"/v"}, Volume: &corev1.PersistentVolumeSpec{
		AccessModes: modes, Capacity: corev1.ResourceList{"storage": g.amount("1", "4Ei")},
		PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: csi},
	}}
	return name
}

func (g *extremePod) containers() {
	s := &g.pod.Spec
	s.Containers = []corev1.Container{g.container(true)}
	if g.vm {
		return
	}
	if g.chance(8) {
		s.Containers[0].Name = "alloc"
	}
	for range g.count(128) {
		sidecar := g.plain && g.chance(2)
		c := g.container(sidecar)
		if sidecar {
			c.RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
		}
		s.InitContainers = append(s.InitContainers, c)
	}
	if !g.plain {
		return
	}
	for range g.count(127) {
		s.Containers = append(s.Containers, g.container(true))
	}
	for range g.IntN(2) {
		c := g.container(false)
		c.Ports, c.Resources = nil, corev1.ResourceRequirements{}
		s.EphemeralContainers = append(s.EphemeralContainers, corev1.EphemeralContainer{
			EphemeralContainerCommon: corev1.EphemeralContainerCommon(c), TargetContainerName: oneOf(g, "", s.Containers[0].Name),
		})
	}
}

// container returns a container. Only one that stays can have probes and hooks.
func (g *extremePod) container(stays bool) corev1.Container {
	c := corev1.Container{Name: g.name(63), Image: "registry.example/" + g.name(200), Command: []string{"run", "$(A)"}}
	if g.pod.Spec.Resources == nil {
		c.Resources = g.resources()
	}
	c.Env = []corev1.EnvVar{{Name: "A", Value: oneOf(g, "", "${x}{{x}}", strings.Repeat("v", 2000))}}
	if g.chance(3) {
		c.Env = append(c.Env, corev1.EnvVar{Name: oneOf(g, "NOMAD_X", "a b", g.name(500)), ValueFrom: &corev1.EnvVarSource{
			SecretKeyRef: &corev1.SecretKeySelector{LocalObjectReference: corev1.LocalObjectReference{Name: "s"}, Key: "k"},
		}})
	}
	for range g.count(200) {
		g.serial++
		p := corev1.ContainerPort{ContainerPort: int32(65536 - g.serial), Protocol: oneOf(g, corev1.ProtocolTCP, "UDP")}
		if g.pod.Spec.HostNetwork || (g.plain || g.vm) && g.chance(2) {
			p.HostPort = p.ContainerPort
		}
		c.Ports = append(c.Ports, p)
	}
	for i, v := range g.pod.Spec.Volumes {
		if g.chance(1 + i/4) {
			c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: v.Name, MountPath: "/" + g.name(255)})
		}
	}
	if stays && g.chance(2) {
		c.LivenessProbe, c.StartupProbe = g.probe(), g.probe()
		c.Lifecycle = &corev1.Lifecycle{
			PreStop:    &corev1.LifecycleHandler{Exec: &corev1.ExecAction{Command: []string{"stop"}}},
			StopSignal: maybe(g, corev1.SIGQUIT, corev1.SIGPWR, corev1.SIGRTMINPLUS3, corev1.SIGRTMAX),
		}
		g.pod.Spec.OS = &corev1.PodOS{Name: corev1.Linux}
	}
	return c
}

func (g *extremePod) probe() *corev1.Probe {
	seconds := func() int32 { return oneOf[int32](g, 1, math.MaxInt32) }
	return &corev1.Probe{
		ProbeHandler:        corev1.ProbeHandler{TCPSocket: &corev1.TCPSocketAction{Port: intstr.FromInt32(65535)}},
		InitialDelaySeconds: seconds(), TimeoutSeconds: seconds(), PeriodSeconds: seconds(), FailureThreshold: seconds(),
		TerminationGracePeriodSeconds: g.grace(),
	}
}

func (g *extremePod) amount(values ...string) resource.Quantity {
	return resource.MustParse(oneOf(g, values...))
}

func (g *extremePod) resources() corev1.ResourceRequirements {
	r := corev1.ResourceRequirements{Requests: corev1.ResourceList{}, Limits: corev1.ResourceList{}}
	cores := []string{"0", "1m", "20m", "1", "256", "1e7", "9e15", "1e30"}
	bytes := []string{"0", "1", "10Mi", "64Mi", "1Gi", "1Ti", "2Ti", "2Pi", "7Ei", "1e30"}
	disk := bytes
	if g.vm { // the size of its root disk, which has a limit
		disk = []string{"0", "1", "10Mi", "64Mi", "1Gi", "1Ti", "2Ti", "1023Ti", "1Pi", "1e30"}
	}
	for _, kind := range []struct {
		name    corev1.ResourceName
		amounts []string
	}{{"cpu", cores}, {"memory", bytes}, {"ephemeral-storage", disk}} {
		low, high := g.amount(kind.amounts...), g.amount(kind.amounts...)
		if low.Cmp(high) > 0 {
			low, high = high, low
		}
		switch g.IntN(4) {
		case 0:
			r.Requests[kind.name] = low
		case 1:
			r.Requests[kind.name], r.Limits[kind.name] = low, high
		case 2:
			r.Requests[kind.name], r.Limits[kind.name] = high, high
		}
	}
	if g.plain && g.chance(8) {
		device := corev1.ResourceList{corev1.ResourceName("example.com/" + g.name(63)): g.amount("1", "9e15")}
		maps.Copy(r.Requests, device)
		maps.Copy(r.Limits, device)
	}
	return r
}
