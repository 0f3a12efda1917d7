package translate

import (
	"errors"
	"reflect"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// emptyEach gives each unset pointer, list and map below v its empty value, one at a time, and calls accepted. It goes
// on inside an accepted value. An unset list is also tried with one empty item, whose path ends with [].
func emptyEach(v reflect.Value, path string, accepted func(path string) bool) {
	try := func(value reflect.Value, suffix string) {
		if v.Set(value); accepted(path + suffix) {
			emptyEach(v, path, accepted)
		}
		v.SetZero()
	}
	switch kind := v.Kind(); {
	case kind == reflect.Struct:
		for i := range v.NumField() {
			if f := v.Type().Field(i); f.IsExported() {
				name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
				emptyEach(v.Field(i), strings.Trim(path+"."+name, "."), accepted)
			}
		}
	case kind == reflect.Pointer && v.IsNil():
		try(reflect.New(v.Type().Elem()), "")
	case kind == reflect.Pointer:
		emptyEach(v.Elem(), path, accepted)
	case kind == reflect.Map && v.IsNil():
		try(reflect.MakeMap(v.Type()), "")
	case kind == reflect.Slice && v.IsNil():
		try(reflect.MakeSlice(v.Type(), 0, 0), "")
		try(reflect.MakeSlice(v.Type(), 1, 1), "[]")
	case kind == reflect.Slice:
		for i := range v.Len() {
			emptyEach(v.Index(i), path, accepted)
		}
	}
}

// filledIn has an item in each list whose items have required fields. It has the values that an API server adds.
const filledIn = `
metadata: {name: p, namespace: default, uid: 11111111-2222-4333-8444-555555555555}
spec:
  dnsPolicy: ClusterFirst
  restartPolicy: Always
  schedulerName: default-scheduler
  serviceAccountName: default
  containers:
  - name: c
    image: example.org/app:1
    imagePullPolicy: IfNotPresent
    terminationMessagePath: /dev/termination-log
    terminationMessagePolicy: File
    ports: [{containerPort: 80, protocol: TCP}]
    env: [{name: A}]
    volumeMounts:
    - {name: dir, mountPath: /dir}
    - {name: config, mountPath: /config, mountPropagation: None, recursiveReadOnly: Disabled}
    - {name: secret, mountPath: /secret}
    - {name: fields, mountPath: /fields}
    - {name: claim, mountPath: /claim}
    - {name: own, mountPath: /own}
    - {name: token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
  volumes:
  - {name: dir, emptyDir: {}}
  - {name: config, configMap: {name: c, items: [{key: a, path: a}]}}
  - {name: secret, secret: {secretName: s, items: [{key: a, path: a}]}}
  - {name: fields, downwardAPI: {items: [{path: a, resourceFieldRef: {containerName: c, resource: limits.cpu}}]}}
  - {name: claim, persistentVolumeClaim: {claimName: c}}
  - {name: own, ephemeral: {volumeClaimTemplate: {spec: {volumeMode: Filesystem}}}}
  - name: token
    projected:
      defaultMode: 420
      sources:
      - serviceAccountToken: {path: token, expirationSeconds: 3607}
      - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
      - downwardAPI: {items: [{path: namespace, fieldRef: {apiVersion: v1, fieldPath: metadata.namespace}}]}
`

// podOfKind returns a pod with containers, a sandbox or a VM, and a function that returns its rejection.
func podOfKind(t *testing.T, class string) (*corev1.Pod, func() error) {
	pod, in := &corev1.Pod{}, testInputs()
	if err := yaml.UnmarshalStrict([]byte(filledIn), pod); err != nil {
		t.Fatal(err)
	}
	in.Offline, in.Node.Runtimes[SandboxClass] = true, Runtime{Driver: DriverDocker, Sandbox: true}
	other := func(name string) corev1.Container {
		c := *pod.Spec.Containers[0].DeepCopy()
		c.Name = name
		return c
	}
	if class != "nomad-vm" {
		pod.Spec.InitContainers = []corev1.Container{other("init")}
	}
	if class == "" {
		debug := corev1.EphemeralContainerCommon(other("debug"))
		pod.Spec.EphemeralContainers = []corev1.EphemeralContainer{{EphemeralContainerCommon: debug}}
	} else {
		pod.Spec.RuntimeClassName = &class
	}
	return pod, func() error {
		in.Layout = Layout(pod, &in.Node)
		_, err := Job(pod, in)
		if class == "" && err == nil {
			_, err = EphemeralJob(pod, "debug", runningAs("c"), in)
		}
		if errors.As(err, new(*MissingError)) {
			return nil
		}
		return err
	}
}

func TestEmptyValuesAreAccepted(t *testing.T) {
	// The API server refuses these: they lack a required field, or are the second source of a volume.
	invalid := regexp.MustCompile(`\[\]$|^volumes\.\w+$|\.(fieldRef|resourceFieldRef|fileKeyRef|localhostProfile)$|` +
		`sources\.(serviceAccountToken|clusterTrustBundle|podCertificate)$`)
	// Here, false and 0 ask for something.
	const meaningful = `^hostUsers$|emptyDir\.mode$|\.(user|defaultUser)$`
	for class, more := range map[string]string{
		"": "", SandboxClass: "",
		"nomad-vm": `|\.(runAsUser|runAsGroup|fsGroup|allowPrivilegeEscalation|postStart\.\w+)$`,
	} {
		pod, rejection := podOfKind(t, class)
		if err := rejection(); err != nil {
			t.Fatalf("class %q: %v", class, err)
		}
		asks, tried := regexp.MustCompile(meaningful+more), 0
		emptyEach(reflect.ValueOf(&pod.Spec), "", func(path string) bool {
			tried++
			err := rejection()
			if err != nil && !invalid.MatchString(path) && !asks.MatchString(path) {
				t.Errorf("class %q: an empty %s is rejected: %v", class, path, err)
			}
			return err == nil
		})
		if t.Logf("class %q: %d values", class, tried); tried < 500 {
			t.Errorf("class %q: the walk has ended early", class)
		}
		pod.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{ProcMount: new(corev1.DefaultProcMount)}
		if err := rejection(); err != nil {
			t.Errorf("class %q: %v", class, err)
		}
	}
}

// An empty value next to one that asks for something does not hide it.
func TestAlmostEmptyValuesAreRejected(t *testing.T) {
	for _, c := range []struct{ pod, container string }{
		{container: "seLinuxOptions: {user: u}"}, {container: "seLinuxOptions: {role: r}"},
		{container: "seLinuxOptions: {level: s0}"},
		{pod: "seLinuxOptions: {}", container: "seLinuxOptions: {type: spc_t}"},
		{pod: "seLinuxOptions: {type: spc_t}", container: "seLinuxOptions: {}"},
		{pod: "seccompProfile: {type: Unconfined}", container: "seccompProfile: {}"},
		{pod: "appArmorProfile: {type: Unconfined}", container: "appArmorProfile: {}"},
		{pod: "windowsOptions: {hostProcess: true}"}, {container: "windowsOptions: {runAsUserName: u}"},
		{container: "capabilities: {add: [SYS_ADMIN], drop: []}"}, {container: "procMount: Unmasked"},
	} {
		for _, class := range []string{"", SandboxClass, "nomad-vm"} {
			pod, rejection := podOfKind(t, class)
			pod.Spec.InitContainers = nil
			err := errors.Join(yaml.UnmarshalStrict([]byte(c.pod), &pod.Spec.SecurityContext),
				yaml.UnmarshalStrict([]byte(c.container), &pod.Spec.Containers[0].SecurityContext))
			if err != nil {
				t.Fatal(err)
			}
			if err := rejection(); err == nil || strings.Contains(err.Error(), "ephemeralContainers") {
				t.Errorf("class %q, %+v: got %v, want a rejection of the pod", class, c, err)
			}
		}
	}
}

// With hostNetwork, the API server copies each containerPort to hostPort.
func TestFilledInHostPort(t *testing.T) {
	pod, _ := podOfKind(t, "")
	in := testInputs()
	pod.Spec.HostNetwork, in.Node.HostAccess.HostNetwork, in.Offline = true, true, true
	pod.Spec.Containers[0].Ports = []corev1.ContainerPort{
		{ContainerPort: 1, HostPort: 1, Protocol: corev1.ProtocolSCTP}, {ContainerPort: 2, HostPort: 2, HostIP: "127.0.0.1"},
	}
	if _, err := Job(pod, in); err != nil {
		t.Error(err)
	}
	pod.Spec.HostNetwork, in.Node.HostAccess.HostPorts = false, true
	if _, err := Job(pod, in); err == nil || !regexp.MustCompile(`\.protocol: .*\.hostIP: `).MatchString(err.Error()) {
		t.Errorf("for mapped ports, got the error %v", err)
	}
}
