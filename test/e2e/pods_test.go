//test:lane test-docker
package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestRunLogsExecDelete(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	const script = `trap 'echo bye; exit 0' TERM; echo hello; httpd -p 8080; while true; do sleep 0.1; done`
	p := create(t, kube, ns, pod("web", script, unhurried, restart(corev1.RestartPolicyAlways)))
	p = await(t, kube, p, 30*time.Second, "ready", ready)
	switch {
	case p.Status.PodIP == "" || p.Status.HostIP == "":
		t.Errorf("got podIP %q, hostIP %q", p.Status.PodIP, p.Status.HostIP)
	case p.Status.StartTime == nil || p.Status.QOSClass != corev1.PodQOSBestEffort:
		t.Errorf("got start time %v, QoS class %s", p.Status.StartTime, p.Status.QOSClass)
	case p.Status.ObservedGeneration != p.Generation:
		t.Errorf("got observedGeneration %d, want %d", p.Status.ObservedGeneration, p.Generation)
	}
	st := status(p, "c")
	if st.State.Running == nil || st.RestartCount != 0 || !strings.HasPrefix(st.ContainerID, "nomad://") {
		t.Errorf("got container status %+v", st)
	}
	if a := p.Annotations; a[translate.AnnotationJob] != jobID(cluster, p) || a[translate.AnnotationClient] == "" ||
		!strings.HasSuffix(a[translate.AnnotationUI], "/ui/allocations/"+translate.AllocID(&p.Status)) {
		t.Errorf("got annotations %v", a)
	}
	if !strings.Contains(st.ImageID, "sha256:") {
		t.Errorf("got image ID %q, want a digest", st.ImageID)
	}
	awaitLog(t, p, "hello\n")
	out, errOut, code := execIn(t, p, "c", strings.NewReader("from stdin"),
		"sh", "-c", "cat; echo err >&2; sleep 0.3; exit 7")
	if out != "from stdin" || errOut != "err\n" || code != 7 {
		t.Errorf("exec: got stdout %q, stderr %q, exit code %d", out, errOut, code)
	}
	remove(t, kube, p, nil)
	last := await(t, kube, p, 20*time.Second, "reported as terminated", func(p *corev1.Pod) bool {
		return status(p, "c").State.Terminated != nil
	})
	if code := status(last, "c").State.Terminated.ExitCode; code != 0 {
		t.Errorf("the container had its grace period, but its exit code is %d, want 0", code)
	}
	awaitGone(t, kube, p, 20*time.Second)
	awaitNoJob(t, nomad, jobID(cluster, p), 20*time.Second)
}

func envField(path string) *corev1.EnvVarSource {
	return &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: path}}
}

func envSecret(name, key string) *corev1.EnvVarSource {
	return &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{
		LocalObjectReference: corev1.LocalObjectReference{Name: name}, Key: key}}
}

func envFromConfigMap(prefix, name string) []corev1.EnvFromSource {
	return []corev1.EnvFromSource{{Prefix: prefix, ConfigMapRef: &corev1.ConfigMapEnvSource{
		LocalObjectReference: corev1.LocalObjectReference{Name: name}}}}
}

// configMapVolume returns a volume with the name and the files of a ConfigMap.
func configMapVolume(name string) corev1.Volume {
	return corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{
		ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: name}}}}
}

func TestEnvironmentAndVolumes(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	binary := []byte{0, 1, 2, 0xff, 0xfe, '\n', '%', '{', '$', '{'}
	if _, err := kube.CoreV1().ConfigMaps(ns).Create(t.Context(), &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: "conf"},
		Data:       map[string]string{"greeting": `hi ${HOME} "there" $(NOT)`, "empty": ""},
		BinaryData: map[string][]byte{"bin": binary},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	secret := "s3cr3t-" + ns + "-${NOMAD_TASK_NAME}-<&>\\n{{ }}"
	if _, err := kube.CoreV1().Secrets(ns).Create(t.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "sec"}, StringData: map[string]string{"password": secret},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	p := pod("env", "sleep 3600", func(p *corev1.Pod) {
		p.Labels = map[string]string{"app": "x"}
		p.Annotations = map[string]string{"note": "a\"b"}
		c := &p.Spec.Containers[0]
		c.Env = []corev1.EnvVar{
			{Name: "POD_IP", ValueFrom: envField("status.podIP")},
			{Name: "HOST_IP", ValueFrom: envField("status.hostIP")},
			{Name: "PW", ValueFrom: envSecret("sec", "password")},
			{Name: "URL", Value: "http://$(POD_IP):80/$(PW)/$$(PW)/$(UNKNOWN)/${HOME}"},
			{Name: "CPU", ValueFrom: &corev1.EnvVarSource{ResourceFieldRef: &corev1.ResourceFieldSelector{
				Resource: "requests.cpu", Divisor: resource.MustParse("1m")}}},
		}
		c.EnvFrom = envFromConfigMap("C_", "conf")
		c.Resources.Requests = corev1.ResourceList{
			corev1.ResourceCPU: resource.MustParse("150m"), corev1.ResourceMemory: resource.MustParse("32Mi"),
		}
		c.Command = []string{"sh", "-c", `printf '%s' "$1" > /shared/arg; exec sleep 3600`, "$(PW)"}
		c.Args = []string{"$(URL)"}
		mode := int32(0o400)
		p.Spec.Volumes = []corev1.Volume{
			configMapVolume("conf"),
			{Name: "sec", VolumeSource: corev1.VolumeSource{
				Secret: &corev1.SecretVolumeSource{SecretName: "sec", DefaultMode: &mode}}},
			{Name: "down", VolumeSource: corev1.VolumeSource{
				DownwardAPI: &corev1.DownwardAPIVolumeSource{Items: []corev1.DownwardAPIVolumeFile{
					{Path: "labels", FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.labels"}},
				}}}},
			emptyDir("shared"),
		}
		c.VolumeMounts = []corev1.VolumeMount{
			{Name: "conf", MountPath: "/conf"}, {Name: "sec", MountPath: "/sec", ReadOnly: true},
			{Name: "down", MountPath: "/down"}, {Name: "shared", MountPath: "/shared"},
		}
	})
	p = await(t, kube, create(t, kube, ns, p), 40*time.Second, "ready", ready)
	read := func(script string) string {
		out, errOut, code := execIn(t, p, "c", nil, "sh", "-c", script+"; sleep 0.3")
		if errOut != "" || code != 0 {
			t.Errorf("%s: exit code %d, stderr %q", script, code, errOut)
		}
		return out
	}
	url := "http://" + p.Status.PodIP + ":80/" + secret + "/$(PW)/$(UNKNOWN)/${HOME}"
	for script, want := range map[string]string{
		`printf %s "$PW"`:                            secret,
		`printf %s "$POD_IP"`:                        p.Status.PodIP,
		`printf %s "$HOST_IP"`:                       p.Status.HostIP,
		`printf %s "$URL"`:                           url,
		`printf %s "$C_greeting"`:                    `hi ${HOME} "there" $(NOT)`,
		`printf %s "[$C_empty]"`:                     "[]",
		`printf %s "$CPU"`:                           "150",
		`cat /shared/arg`:                            url,
		`cat /conf/bin`:                              string(binary),
		`cat /conf/greeting`:                         `hi ${HOME} "there" $(NOT)`,
		`cat /sec/password`:                          secret,
		`stat -L -c %a /sec/password`:                "400\n",
		`grep app= /down/labels`:                     "app=\"x\"\n", // the API server adds other labels
		`touch /sec/x 2>/dev/null || echo read-only`: "read-only\n",
	} {
		if got := read(script); got != want {
			t.Errorf("%s: got %q, want %q", script, got, want)
		}
	}
	job, _, err := nomad.Jobs().Info(jobID(cluster, p), nil)
	if err != nil {
		t.Fatal(err)
	}
	if text := fmt.Sprintf("%+v", toJSON(t, job)); strings.Contains(text, "s3cr3t") {
		t.Error("the job contains the value of the Secret")
	}
}

//test:lane e2e-quiet
func TestFinishedPods(t *testing.T) {
	// Not parallel: Nomad's garbage collection would delete the allocations of other tests.
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("both", "", func(p *corev1.Pod) {
		p.Spec.Containers = []corev1.Container{
			container("good", "sleep 1; exit 0"), container("bad", "sleep 3; exit 5"),
			container("late", "sleep 5; echo done; exit 0"),
		}
	}))
	p = await(t, kube, p, 60*time.Second, "failed", phase(corev1.PodFailed))
	for name, code := range map[string]int32{"good": 0, "bad": 5, "late": 0} {
		st := status(p, name)
		if st.State.Terminated == nil || st.State.Terminated.ExitCode != code || st.RestartCount != 0 {
			t.Errorf("container %s: got %+v, want exit code %d without restarts", name, st, code)
		}
	}
	// nomad-kubelet stops the job. The status of the pod stays when Nomad deletes the job.
	id := jobID(cluster, p)
	eventually(t, 20*time.Second, "the job is dead", func() error {
		j, _, err := nomad.Jobs().Info(id, nil)
		if err == nil && *j.Status != "dead" {
			err = fmt.Errorf("status %s", *j.Status)
		}
		return err
	})
	if _, _, err := nomad.Jobs().Deregister(id, true, nil); err != nil {
		t.Fatal(err)
	}
	if err := nomad.System().GarbageCollect(); err != nil {
		t.Fatal(err)
	}
	touch(t, p)
	time.Sleep(2 * time.Second) // nothing must happen, so there is no event to wait for
	p, err := kube.CoreV1().Pods(ns).Get(t.Context(), p.Name, metav1.GetOptions{})
	if err != nil || p.Status.Phase != corev1.PodFailed || p.Status.Reason != "" {
		t.Errorf("the finished pod has phase %s and reason %q, want Failed without a reason (error: %v)",
			p.Status.Phase, p.Status.Reason, err)
	}
	if _, _, err := nomad.Jobs().Info(id, nil); err == nil {
		t.Error("the finished pod has a job again")
	}
}

func TestCrashLoop(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("crash", "", restart(corev1.RestartPolicyAlways), func(p *corev1.Pod) {
		p.Spec.Containers = []corev1.Container{container("boom", "exit 7"), container("ok", "sleep 3600")}
	}))
	p = await(t, kube, p, 60*time.Second, "in back-off", func(p *corev1.Pod) bool {
		w := status(p, "boom").State.Waiting
		return w != nil && w.Reason == "CrashLoopBackOff" && running("ok")(p)
	})
	st := status(p, "boom")
	if l := st.LastTerminationState.Terminated; l == nil || l.ExitCode != 7 {
		t.Errorf("got last state %+v, want exit code 7", st.LastTerminationState)
	}
	if p.Status.Phase != corev1.PodRunning {
		t.Errorf("got phase %s, want Running", p.Status.Phase)
	}
	if other := status(p, "ok"); other.State.Running == nil || other.RestartCount != 0 {
		t.Errorf("the other container: got %+v, want running without restarts", other)
	}
}

func TestInitContainersInOrder(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("init", "cat /s/order; sleep 3600", func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{emptyDir("s")}
		for _, name := range []string{"one", "two", "three"} {
			p.Spec.InitContainers = append(p.Spec.InitContainers, container(name, "sleep 0.5; echo "+name+" >> /s/order"))
		}
		for _, list := range [][]corev1.Container{p.Spec.InitContainers, p.Spec.Containers} {
			for i := range list {
				list[i].VolumeMounts = []corev1.VolumeMount{{Name: "s", MountPath: "/s"}}
			}
		}
	}))
	p = await(t, kube, p, 60*time.Second, "ready", ready)
	for _, s := range p.Status.InitContainerStatuses {
		if s.State.Terminated == nil {
			t.Errorf("the pod is ready, but init container %s has not terminated:\n%s", s.Name, describe(p))
		}
	}
	eventually(t, 5*time.Second, "the init containers ran in order", func() error {
		if got := logs(t, kube, p, &corev1.PodLogOptions{Container: "c"}); got != "one\ntwo\nthree\n" {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
}

// runc looks for the program when it creates a container. So the runtime cannot create containers in advance.
func TestProgramFromInitContainer(t *testing.T) {
	t.Parallel()
	p := create(t, kube, namespace(t, kube), pod("copied", "", restart(corev1.RestartPolicyNever), func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{emptyDir("s")}
		p.Spec.InitContainers = []corev1.Container{container("copy", "sleep 1; cp /bin/sleep /s/sleep")}
		mounts := []corev1.VolumeMount{{Name: "s", MountPath: "/s"}}
		p.Spec.InitContainers[0].VolumeMounts, p.Spec.Containers[0].VolumeMounts = mounts, mounts
		p.Spec.Containers[0].Command = []string{"/s/sleep", "0"}
	}))
	await(t, kube, p, 60*time.Second, "succeeded", func(p *corev1.Pod) bool {
		return p.Status.Phase == corev1.PodSucceeded
	})
}

func TestWaitsForConfigMap(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("waits", "sleep 3600", func(p *corev1.Pod) {
		p.Spec.Containers[0].EnvFrom = envFromConfigMap("", "later")
	}))
	p = await(t, kube, p, 20*time.Second, "waiting for the ConfigMap", func(p *corev1.Pod) bool {
		w := status(p, "c").State.Waiting
		return w != nil && w.Reason == "CreateContainerConfigError" &&
			strings.Contains(w.Message, `configmap "later" not found`)
	})
	cm := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "later"}, Data: map[string]string{"A": "b"}}
	if _, err := kube.CoreV1().ConfigMaps(ns).Create(t.Context(), cm, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	await(t, kube, p, 30*time.Second, "ready", ready)
}

func TestImageNotFound(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("noimage", "", restart(corev1.RestartPolicyAlways), func(p *corev1.Pod) {
		p.Spec.Containers[0].Image = "registry.invalid/nothing:1"
	}))
	p = await(t, kube, p, 60*time.Second, "in back-off", func(p *corev1.Pod) bool {
		w := status(p, "c").State.Waiting
		return w != nil && w.Reason == "ImagePullBackOff" && strings.Contains(w.Message, "registry.invalid")
	})
	if p.Status.Phase != corev1.PodPending || status(p, "c").RestartCount != 0 {
		t.Errorf("got phase %s and %d restarts, want Pending and 0", p.Status.Phase, status(p, "c").RestartCount)
	}
	remove(t, kube, p, nil)
	awaitGone(t, kube, p, 20*time.Second)
	awaitNoJob(t, nomad, jobID(cluster, p), 20*time.Second)
}

// While no container of a pod has started, a failed image pull is retried, even if restartPolicy is Never.
func TestImagePullRetriedWithRestartNever(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	for _, p := range []*corev1.Pod{
		pod("one", "", func(p *corev1.Pod) { p.Spec.Containers[0].Image = "registry.invalid/nothing:1" }),
		pod("init", "true", func(p *corev1.Pod) {
			p.Spec.InitContainers = []corev1.Container{container("i", "true")}
			p.Spec.InitContainers[0].Image = "registry.invalid/nothing:1"
		}),
	} {
		p = create(t, kube, ns, p)
		failing := "c"
		if p.Name == "init" {
			failing = "i"
		}
		p = await(t, kube, p, 90*time.Second, "reported as unable to pull its image", func(p *corev1.Pod) bool {
			w := status(p, failing).State.Waiting
			return w != nil && (w.Reason == "ErrImagePull" || w.Reason == "ImagePullBackOff")
		})
		// Changes of clients cause evaluations. These must not run the job again.
		if _, _, err := nomad.Jobs().ForceEvaluate(jobID(cluster, p), nil); err != nil {
			t.Fatal(err)
		}
		p = await(t, kube, p, 90*time.Second, "in back-off after a second pull", func(p *corev1.Pod) bool {
			w := status(p, failing).State.Waiting
			return w != nil && w.Reason == "ImagePullBackOff"
		})
		if p.Status.Phase != corev1.PodPending || status(p, failing).RestartCount != 0 {
			t.Errorf("want phase Pending without restarts, got %s", describe(p))
		}
		remove(t, kube, p, nil)
		awaitGone(t, kube, p, 20*time.Second)
		awaitNoJob(t, nomad, jobID(cluster, p), 20*time.Second)
	}
}

func TestRejectedFields(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("rejected", "true", func(p *corev1.Pod) {
		yes := true
		p.Spec.HostPID = true
		p.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{Privileged: &yes}
	}))
	p = await(t, kube, p, 20*time.Second, "failed", phase(corev1.PodFailed))
	for _, want := range []string{
		"spec.hostPID", "hostAccess.hostPID", "securityContext.privileged", "hostAccess.privileged",
	} {
		if !strings.Contains(p.Status.Message, want) {
			t.Errorf("got message %q, want it to contain %q", p.Status.Message, want)
		}
	}
	awaitEvent(t, kube, p, "UnsupportedByNomad")
	if _, _, err := nomad.Jobs().Info(jobID(cluster, p), nil); err == nil {
		t.Error("the rejected pod has a job")
	}
}

// A pod that no client can run waits, and its status has Nomad's reason. It starts when a client changes so that it
// meets the pod's constraints.
func TestUnplacedUntilClientChanges(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	key := "fits_" + strings.ReplaceAll(ns, "-", "_")
	p := create(t, kube, ns, pod("unplaced", "", mock, restart(corev1.RestartPolicyAlways), func(p *corev1.Pod) {
		p.Annotations = map[string]string{
			translate.AnnotationConstraints: fmt.Sprintf("- {attribute: '${meta.%s}', operator: '=', value: 'yes'}", key),
		}
	}))
	placed := func(want corev1.ConditionStatus) func(*corev1.Pod) bool {
		return func(p *corev1.Pod) bool {
			for _, c := range p.Status.Conditions {
				if c.Type == translate.ConditionPlaced {
					return c.Status == want && (want == corev1.ConditionTrue || strings.Contains(c.Message, key))
				}
			}
			return false
		}
	}
	p = await(t, kube, p, 20*time.Second, "reported as not placed", placed(corev1.ConditionFalse))
	if msg := awaitEvent(t, kube, p, "FailedPlacement"); !strings.Contains(msg, key) {
		t.Errorf("got event %q, want it to contain %q", msg, key)
	}
	nodes, _, err := nomad.Nodes().List(nil)
	if err != nil {
		t.Fatal(err)
	}
	meta := &api.NodeMetaApplyRequest{NodeID: nodes[0].ID, Meta: map[string]*string{key: new("yes")}}
	if _, err := nomad.Nodes().Meta().Apply(meta, nil); err != nil {
		t.Fatal(err)
	}
	p = await(t, kube, p, 40*time.Second, "running", phase(corev1.PodRunning))
	if !placed(corev1.ConditionTrue)(p) {
		t.Errorf("want condition Placed=True, got:\n%s", describe(p))
	}
}

func TestDeleteWhilePending(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("pending", "", mock, func(p *corev1.Pod) {
		p.Annotations = map[string]string{
			translate.AnnotationConstraints: "- {attribute: '${meta.nowhere}', operator: '=', value: 'x'}",
		}
	}))
	awaitEvent(t, kube, p, "FailedPlacement")
	remove(t, kube, p, nil)
	awaitGone(t, kube, p, 20*time.Second)
	awaitNoJob(t, nomad, jobID(cluster, p), 20*time.Second)
}

func TestForcedDelete(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("stubborn", "trap '' TERM; while true; do sleep 1; done", func(p *corev1.Pod) {
		long := int64(300)
		p.Spec.TerminationGracePeriodSeconds = &long
	}))
	p = await(t, kube, p, 30*time.Second, "ready", ready)
	zero := int64(0)
	remove(t, kube, p, &zero)
	awaitNoJob(t, nomad, jobID(cluster, p), 30*time.Second)
}

// The grace period of the deletion overrides a longer one in the pod's spec.
func TestShorterGracePeriod(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("slow", "trap '' TERM; while true; do sleep 1; done", func(p *corev1.Pod) {
		long := int64(300)
		p.Spec.TerminationGracePeriodSeconds = &long
	}))
	p = await(t, kube, p, 30*time.Second, "ready", ready)
	two := int64(2)
	start := time.Now()
	remove(t, kube, p, &two)
	awaitGone(t, kube, p, 30*time.Second)
	if took := time.Since(start); took < 1500*time.Millisecond {
		t.Errorf("the pod was removed after %s, before the end of its grace period", took)
	}
}

// nomad-kubelet keeps the conditions that others write into the status of a pod.
func TestConditionsOfOthersStay(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := pod("gated", "", mock, restart(corev1.RestartPolicyAlways))
	p.Spec.ReadinessGates = []corev1.PodReadinessGate{{ConditionType: "example.com/gate"}}
	p = await(t, kube, create(t, kube, ns, p), 30*time.Second, "running", phase(corev1.PodRunning))
	if ready(p) {
		t.Fatal("the pod is ready, but the condition of its readiness gate is missing")
	}
	kubectl(t, "-n", ns, "patch", "pod", p.Name, "--subresource=status", "-p",
		`{"status": {"conditions": [{"type": "example.com/gate", "status": "True"}]}}`)
	p = await(t, kube, p, 20*time.Second, "ready", ready)
	if conditionOf(p, "example.com/gate").Status != corev1.ConditionTrue {
		t.Error("the condition of the gate was removed")
	}
}

// A running container sees the changes of a ConfigMap in its volume.
func TestConfigMapUpdate(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	cm, err := kube.CoreV1().ConfigMaps(ns).Create(t.Context(), &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: "conf"}, Data: map[string]string{"k": "old"},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	p := create(t, kube, ns, pod("live", "sleep 3600", func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{configMapVolume("conf")}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "conf", MountPath: "/conf"}}
	}))
	p = await(t, kube, p, 30*time.Second, "ready", ready)
	cm.Data["k"] = "new"
	if _, err := kube.CoreV1().ConfigMaps(ns).Update(t.Context(), cm, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	eventually(t, 10*time.Second, "the file has the new content", func() error {
		if out, _, _ := execIn(t, p, "c", nil, "sh", "-c", "cat /conf/k; sleep 0.2"); out != "new" {
			return fmt.Errorf("got %q", out)
		}
		return nil
	})
}

// A volume keeps its files when its ConfigMap is deleted, and the pod's other volumes are still updated.
func TestConfigMapDeleted(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := pod("live", "sleep 3600")
	for _, name := range []string{"deleted", "kept"} {
		kubectl(t, "-n", ns, "create", "configmap", name, "--from-literal=k=old")
		p.Spec.Volumes = append(p.Spec.Volumes, configMapVolume(name))
		c := &p.Spec.Containers[0]
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: name, MountPath: "/" + name})
	}
	p = await(t, kube, create(t, kube, ns, p), 60*time.Second, "ready", ready)
	kubectl(t, "-n", ns, "delete", "configmap", "deleted")
	kubectl(t, "-n", ns, "patch", "configmap", "kept", "--patch", `{"data":{"k":"new"}}`)
	eventually(t, 20*time.Second, "only the second volume has changed", func() error {
		if out, _, _ := execIn(t, p, "c", nil, "cat", "/deleted/k", "/kept/k"); out != "oldnew" {
			return fmt.Errorf("got %q", out)
		}
		return nil
	})
}

// One process serves several virtual nodes. Each has its own kubelet API and settings.
func TestSecondVirtualNode(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	onSecond := func(p *corev1.Pod) {
		p.Spec.NodeSelector = map[string]string{"example.com/second": "yes"}
		p.Spec.Tolerations = []corev1.Toleration{{Key: "example.com/second", Operator: corev1.TolerationOpExists}}
	}
	p := create(t, kube, ns, pod("second", "echo here; sleep 3600", onSecond))
	p = await(t, kube, p, 30*time.Second, "ready", ready)
	if p.Spec.NodeName != secondNode {
		t.Errorf("the pod runs on node %s, want %s", p.Spec.NodeName, secondNode)
	}
	if out, _, code := execIn(t, p, "c", nil, "echo", "there"); out != "there\n" || code != 0 {
		t.Errorf("exec: got %q, exit code %d", out, code)
	}
	hostPort := create(t, kube, ns, pod("hostport", "sleep 3600", onSecond, func(p *corev1.Pod) {
		p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80, HostPort: 8089}}
	}))
	hostPort = await(t, kube, hostPort, 20*time.Second, "failed", phase(corev1.PodFailed))
	if msg := hostPort.Status.Message; !strings.Contains(msg, "hostAccess.hostPorts") {
		t.Errorf("got message %q, want it to contain %q", msg, "hostAccess.hostPorts")
	}
}

// A container whose program does not exist gets the kubelet's exit code and reason. It restarts according to its
// restartPolicy. The other containers of the pod continue to run.
func TestContainerStartError(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	missing := func(p *corev1.Pod) {
		p.Spec.Containers = append(p.Spec.Containers,
			corev1.Container{Name: "bad", Image: image, Command: []string{"/not/there"}})
	}
	check := func(s *corev1.ContainerStateTerminated) {
		t.Helper()
		if s == nil || s.Reason != "StartError" || s.ExitCode != 128 || !strings.Contains(s.Message, `"/not/there"`) {
			t.Errorf("got %+v, want reason StartError, exit code 128 and the name of the program", s)
		}
	}
	p := create(t, kube, ns, pod("never", "exit 0", missing))
	p = await(t, kube, p, 60*time.Second, "failed", phase(corev1.PodFailed))
	check(status(p, "bad").State.Terminated)
	awaitEventWith(t, kube, p, "Failed", `"/not/there"`)
	p = create(t, kube, ns, pod("always", idle, missing, restart(corev1.RestartPolicyAlways)))
	p = await(t, kube, p, 60*time.Second, "restarted twice", func(p *corev1.Pod) bool {
		return status(p, "bad").RestartCount >= 2
	})
	check(status(p, "bad").LastTerminationState.Terminated)
	if s := status(p, "c"); p.Status.Phase != corev1.PodRunning || s.State.Running == nil || s.RestartCount > 0 {
		t.Errorf("got phase %s and container %+v, want both running without restarts", p.Status.Phase, s)
	}
}
