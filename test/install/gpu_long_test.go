package install

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

const (
	gpuPage = "pods/gpus.md"
	onA100  = "nodeSelector: {nvidia.com/gpu.product: NVIDIA-A100-SXM4-40GB},"
	allFree = `^client-1=4\+ client-2=1\+2$`
)

// TestGPUs is the long form of the story in CI.
//
//test:lane test-gpus
func TestGPUs(t *testing.T) {
	s := gpuSite{newRelease(t, "")}
	s.startStockWith(t, devcluster.Options{Clients: 2, NoConsul: true})
	s.addGPUs(t)
	commands := s.commands(t, "Install")[:3]
	commands[2] += burstValues + " --set config.virtualNodes.0.burst.readyTimeout=10s"
	s.run(t, commands...)
	s.loadGPUImages(t)
	s.label(t, "own", "nomad")
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"story", func(t *testing.T) { s.testGPUStory(t, 9) }}, {"page", s.testPage}, {"figures", s.testFigures},
		{"shares", s.testShares}, {"restarts", s.testRestarts}, {"waiting", s.testWaiting}, {"no home", s.testNoHome},
		{"rival", s.testRival}, {"lost device", s.testLostDevice}, {"readiness", s.testReadiness},
		{"restore", s.testRestore},
	} {
		t.Run(step.name, func(t *testing.T) {
			defer testbed.KeepEvidence(t)
			defer func() {
				if t.Failed() {
					t.Log(s.try("kubectl get pods -A -o wide; kubectl events -A | tail -40; nomad job status -namespace '*'"))
				}
				s.holders(t)
				s.sh(t, `for ns in own queue urgent; do kubectl -n $ns delete deployments,jobs,pods --all; done
					for job in whole slice named; do nomad job stop -detach -purge $job || true; done`)
				s.expect(t, offers, allFree)
				for _, m := range s.Machines() {
					s.shOn(t, m, "truncate -s 0 /var/lib/gpus/*")
				}
			}()
			step.run(t)
		})
	}
	t.Run("pools", s.testPools) // it takes a client out of the first pool
}

func (s gpuSite) label(t *testing.T, namespace, node string) {
	s.sh(t, fmt.Sprintf(`kubectl create namespace %[1]s
		kubectl label namespace %[1]s nomad-kubelet.io/run=always nomad-kubelet.io/node=%s`, namespace, node))
	s.expect(t, "kubectl -n "+namespace+" get serviceaccount default", "default")
}

func (s gpuSite) testPage(t *testing.T) {
	s.expect(t, offers, allFree)
	wantMatches(t, s.run(t, testbed.Commands(t, gpuPage, "Before you begin")...),
		`NVIDIA-L4 +23034 +4\n`, `NVIDIA-A100-SXM4-40GB +40960 +1\n`, "0 fail")
	commands := testbed.Commands(t, gpuPage, "Run the example")
	for i := range commands {
		commands[i] = strings.NewReplacer("examples/", s.root+"/examples/", "20m", "3m").Replace(commands[i])
	}
	last := len(commands) - 1
	wantMatches(t, s.run(t, commands[:last]...), `task 5\nGPU-\S+\n`, `rolled out\nGPU-l4-\d\n$`)
	s.expect(t, "kubectl -n ml exec deployment/model -- df -m /dev/shm", " 2048 ")
	s.sh(t, "kubectl -n ml rollout restart deployment/model")
	s.expect(t, "kubectl -n ml exec deployment/model -- grep -c . /weights/starts", "^2$")
	s.run(t, commands[last])
	s.sh(t, "nomad-kubelet translate -f "+s.root+"/examples/gpu/server.yaml")

	// The cluster's own class stays.
	s.sh(t, `kubectl delete runtimeclass nvidia`)
	s.expect(t, "kubectl nomad status", `RuntimeClass nvidia.*does not exist`)
	s.run(t, strings.Join(testbed.Commands(t, gpuPage, "The RuntimeClass"), "\n"))
	s.lacks(t, "nomad-kubelet install", "RuntimeClass")
}

func (s gpuSite) testFigures(t *testing.T) {
	took := map[string][]time.Duration{}
	for i := range 16 {
		limits := []string{"", oneGPU}[i%2]
		spec := strings.Replace(gpuPod(limits, onA100), "hold-gpus $(hostname)", "sleep 1d", 1)
		begin := time.Now()
		s.sh(t, applyPod("own", "timed", spec)+"\nkubectl -n own wait pod/timed --for=condition=Ready --timeout=1m")
		if i >= 2 {
			took[limits] = append(took[limits], time.Since(begin))
		}
		s.sh(t, "kubectl -n own delete pod timed --grace-period=1")
		s.expect(t, offers, allFree)
		time.Sleep(2 * time.Second) // the client cleans up
	}
	median := func(list []time.Duration) time.Duration { slices.Sort(list); return list[len(list)/2] }
	with, without := median(took[oneGPU]), median(took[""])
	ratio := with.Seconds() / without.Seconds()
	if t.Logf("Ready with a GPU: %v, without: %v, ratio %.2f (%v)", with, without, ratio, took); ratio > 1.3 {
		t.Error("want a ratio of at most 1.3")
	}
}

// testShares lets the runtime take its orders from all sources that it has.
func (s gpuSite) testShares(t *testing.T) {
	s.shOn(t, s.Machines()[0], `sed -i '1i swarm-resource = "DOCKER_RESOURCE_GPU"' /etc/nvidia-container-runtime/config.toml`)
	s.sh(t, "kubectl -n own create secret generic token --from-literal=TOKEN=gpu-secret-value")
	container := func(name, gpus, more string) string {
		return `{name: ` + name + `, image: "` + cudaImage + `", ` + more + ` envFrom: [{secretRef: {name: token}}], env: [
			{name: NVIDIA_VISIBLE_DEVICES, value: all}, {name: DOCKER_RESOURCE_GPU, value: "GPU-l4-0,GPU-l4-1,GPU-l4-2,GPU-l4-3"}],
			resources: {requests: {memory: 32Mi}, limits: {nvidia.com/gpu: ` + gpus + `}}}`
	}
	const sleep = "args: [sleep, 1d],"
	s.createPod(t, "own", "parts", `{terminationGracePeriodSeconds: 1, initContainers: [`+
		container("side", "1", sleep+"restartPolicy: Always,")+", "+container("init", "3", "args: [nvidia-smi],")+
		`], containers: [`+container("one", "1", sleep)+", "+container("two", "2", sleep)+", "+container("none", "0", sleep)+`]}`)
	s.sh(t, "kubectl -n own annotate pod parts cdi.k8s.io/all=nvidia.com/gpu=GPU-l4-0")
	const count = ` -- sh -c 'echo $(ls /run/gpus 2>/dev/null) $(ls /dev | grep -c nvidia)'`
	for name, want := range map[string]string{"side": "GPU-l4-0 1", "one": "GPU-l4-1 1", "two": "GPU-l4-2 GPU-l4-3 2", "none": "0"} {
		s.expect(t, "kubectl -n own exec parts -c "+name+count, "^"+want+"$")
	}
	s.expect(t, "kubectl -n own logs parts -c init | xargs", "^GPU-l4-1 GPU-l4-2 GPU-l4-3$")
	s.expect(t, "kubectl -n own exec parts -c one -- readlink /usr/lib/libcuda.so", "libcuda.so.1")
	s.sh(t, "kubectl -n own debug parts -c debug --target one --image "+cudaImage+count)
	s.expect(t, "kubectl -n own logs parts -c debug", "^0$")
	if files := s.shOn(t, s.Machines()[0], "grep -rlsD skip gpu-secret-value "+s.Machines()[0].DataDir()+
		" --exclude-dir=merged --exclude-dir=rootfs --exclude-dir=proc || true"); files != "" {
		t.Errorf("a Secret is on the client's disk: %s", files)
	}

	s.createPod(t, "own", "slices", gpuPod("nvidia.com/mig-1g.5gb: 2, "+oneGPU, ""))
	s.expect(t, "kubectl -n own exec slices -- nvidia-smi | xargs", "^GPU-a100-0 MIG-a100-1-0 MIG-a100-1-1$")
	wantMatches(t, s.sh(t, "kubectl nomad test --gpu --node $(kubectl -n own get pod slices -o jsonpath={..nodeName})"),
		"pods have all of them")
	annotated := strings.Replace(applyPod("own", "refused", gpuPod(oneGPU, "")), "refused}",
		"refused, annotations: {nomad-kubelet.io/gpu-selector: nvidia.com/gpu.count}}", 1)
	s.expect(t, "! "+annotated, "is only for the Node of a pool")
	for more, want := range map[string]string{
		"hostUsers: false,": "does not work with GPUs", "runtimeClassName: nomad-sandbox,": "a sandbox cannot use GPUs",
		"runtimeClassName: nomad-vm-pod,": "cannot use GPUs",
	} {
		out, _ := s.try(applyPod("own", "refused", gpuPod(oneGPU, more)))
		wantMatches(t, out, want)
	}
}

func (s gpuSite) testRestarts(t *testing.T) {
	m := s.Machines()[0]
	job := s.runGPUJob(t, "whole", l4, "")
	s.createPod(t, "own", "lasting", gpuPod("nvidia.com/gpu: 2", `initContainers: [{name: i, image: "`+cudaImage+`",
		args: [nvidia-smi], resources: {limits: {`+oneGPU+`}}}],`))
	const state = "kubectl -n own get pod lasting -o jsonpath='{.status.containerStatuses[0].restartCount} '; " +
		"kubectl -n own exec lasting -c c -- nvidia-smi | xargs"
	devices := strings.TrimPrefix(s.expect(t, state, `^0 GPU-\S+ GPU-\S+$`), "0")
	s.sh(t, "kubectl -n own exec lasting -c c -- touch /tmp/done")
	s.expect(t, state, "^1"+devices+"$")

	must(t, s.Stop(t.Context(), m.Nomad()))
	must(t, s.Start(t.Context(), m.Nomad()))
	s.sh(t, ownPods("delete pods"))
	s.sh(t, `kubectl -n nomad-kubelet rollout status deployment/nomad-kubelet --timeout=2m`)
	s.expect(t, "kubectl -n own patch pod lasting --subresource resize -p "+
		`'{"spec": {"containers": [{"name": "c", "resources": {"requests": {"memory": "64Mi"}}}]}}'`, "patched")
	s.expect(t, "kubectl -n own get pod lasting -o jsonpath={.status.containerStatuses[0].resources.requests.memory}", "64Mi")
	s.expect(t, state, "^1"+devices+"$")

	must(t, m.Restart(t.Context()))
	s.expect(t, state, "^2"+devices+"$")
	if now := s.deviceOfJob(t, "whole"); now != job {
		t.Errorf("the user's job had %s, and has %s", job, now)
	}
}

// testWaiting has two pods wait for the device of a job.
func (s gpuSite) testWaiting(t *testing.T) {
	s.runGPUJob(t, "whole", a100, "")
	s.expect(t, offers, `client-2=0\+2`)
	s.sh(t, "kubectl get namespace queue || { kubectl create namespace queue; kubectl label namespace queue burst=enabled; }")
	short := strings.Replace(gpuPod(oneGPU, onA100+"restartPolicy: Never,"), "exec hold-gpus", "timeout 2 hold-gpus", 1)
	short = strings.Replace(short, "$(hostname)", "$(hostname); true", 1)
	s.createPod(t, "own", "labelled", short)
	s.expect(t, applyPod("queue", "bursting", short), "pod/bursting")
	s.expect(t, "kubectl -n own events --for pod/labelled", "Insufficient nvidia.com/gpu")
	s.expect(t, "kubectl -n queue events --for pod/bursting", "(?s)BurstAllowed.*Insufficient nvidia.com/gpu")
	s.sh(t, "nomad job stop -detach whole")
	s.expect(t, "kubectl -n own get pod labelled; kubectl -n queue get pod bursting", "(?s)Completed.*Completed")
	if got := s.holders(t)["GPU-a100-0"]; len(got) != 3 {
		t.Errorf("got the holders %q, want the job and both pods", got)
	}
}

// testRival preempts a pod while a job of the user waits for the same device.
func (s gpuSite) testRival(t *testing.T) {
	s.sh(t, "kubectl create priorityclass rival --value=1000")
	s.createPod(t, "own", "low", gpuPod(oneGPU, onA100))
	s.expect(t, "kubectl -n own exec low -- nvidia-smi", "^GPU-a100-0$")
	s.submitGPUJob(t, "whole", a100, "")
	s.expect(t, "nomad eval list -job whole -status blocked", "queued-allocs")
	s.createPod(t, "own", "high", gpuPod(oneGPU, onA100+"priorityClassName: rival,"))
	s.expect(t, "kubectl -n own exec high -- nvidia-smi", "^GPU-a100-0$")
	s.sh(t, "kubectl -n own delete pod high")
	s.deviceOfJob(t, "whole")
}

// testLostDevice takes a device from the plugin before Nomad's client has asked it for that.
func (s gpuSite) testLostDevice(t *testing.T) {
	m := s.Machines()[1]
	s.createPod(t, "own", "late", gpuPod(oneGPU, onA100+`initContainers: [{name: i, image: "`+cudaImage+`",
		command: [sh, -c, 'until [ -e /tmp/done ]; do sleep 1; done']}],`))
	s.expect(t, "kubectl -n own exec late -c i -- echo runs", "runs")
	s.writeOn(t, m, "/etc/gpus.json", gpusOf(m)[1:])
	defer s.writeOn(t, m, "/etc/gpus.json", gpusOf(m))
	s.sh(t, "kubectl -n own exec late -c i -- touch /tmp/done")
	s.expect(t, "kubectl -n own get pod late -o jsonpath='{.status.phase} {.status.message}'", "^Failed .*failed to reserve.*GPU-a100-0")
}

// testNoHome has replicas that never become ready. A regular node would not help them.
func (s gpuSite) testNoHome(t *testing.T) {
	spec := strings.NewReplacer("name: c,", "name: c, readinessProbe: {tcpSocket: {port: 1}},", "\t", " ").Replace(gpuPod(oneGPU, ""))
	s.sh(t, `kubectl get namespace queue || { kubectl create namespace queue; kubectl label namespace queue burst=enabled; }
kubectl -n queue create -f - <<'END'
apiVersion: apps/v1
kind: Deployment
metadata: {name: slow}
spec: {replicas: 2, selector: {matchLabels: {app: slow}}, template: {metadata: {labels: {app: slow}}, spec: `+spec+`}}
END`)
	s.expect(t, "kubectl -n queue get pods --no-headers | grep -c Running", "^2$")
	time.Sleep(25 * time.Second)
	s.lacks(t, "kubectl -n queue get events", "BurstNotReady")
	s.expect(t, "kubectl -n nomad-kubelet-burst get pods", "No resources")

	const capacity = `kubectl patch node on-prem --subresource status -p '{"status": {"capacity": {"nvidia.com/gpu": %s}}}'`
	s.sh(t, fmt.Sprintf(capacity, `"1"`))
	defer s.sh(t, strings.Replace(fmt.Sprintf(capacity, "null"), "}}}", `}, "allocatable": {"nvidia.com/gpu": null}}}`, 1))
	s.expect(t, "kubectl -n queue get events", "BurstNotReady")
}

func (s gpuSite) testReadiness(t *testing.T) {
	m := s.Machines()[0]
	s.createPod(t, "own", "stays", gpuPod(oneGPU, "nodeSelector: {nvidia.com/gpu.product: NVIDIA-L4},"))
	device := s.expect(t, "kubectl -n own exec stays -- nvidia-smi", "^GPU-")
	s.shOn(t, m, "mv /usr/bin/nvidia-container-runtime /opt")
	s.expect(t, offers, `^client-1=\+ client-2=1\+2$`)
	s.expect(t, "kubectl nomad status", "(?s)client-1.*nvidia-container-runtime is not installed")
	s.shOn(t, m, "mv /opt/driver/nvidia-smi /opt; mv /opt/nvidia-container-runtime /usr/bin")
	s.expect(t, "kubectl nomad status", "(?s)client-1.*needs /opt/driver/nvidia-smi, which is missing")
	s.shOn(t, m, "mv /opt/nvidia-smi /opt/driver")
	s.expect(t, offers, allFree)

	models := gpusOf(m)
	models[0].IDs = append(models[0].IDs, "GPU-l4-new")
	s.writeOn(t, m, "/etc/gpus.json", models)
	s.expect(t, "kubectl nomad status", "(?s)client-1.*unresolvable CDI devices")
	s.expect(t, offers, `^client-1=\+ `)
	models[0].Unhealthy = []string{"GPU-l4-new"}
	s.writeOn(t, m, "/etc/gpus.json", models)
	s.expect(t, "kubectl nomad status", "(?s)client-1.*1 unhealthy")
	s.expect(t, offers, allFree)
	s.writeOn(t, m, "/etc/gpus.json", gpusOf(m))
	s.expect(t, "kubectl -n own get pod stays -o jsonpath='{..restartCount} '; kubectl -n own exec stays -- nvidia-smi", "^0 "+device+"$")
}

func (s gpuSite) testPools(t *testing.T) {
	defer testbed.KeepEvidence(t)
	defer func() { t.Log(s.try("kubectl get pods -A -o wide; kubectl events -A | tail -20")) }()
	node := func(name, more string) string {
		return fmt.Sprintf(`\n  - {name: %s, namespace: kubernetes, %s, taints: [{key: nomad-kubelet.io/provider, `+
			`value: %[1]s, effect: NoSchedule}]}`, name, more)
	}
	s.sh(t, "sed -i 's|^  virtualNodes:$|&"+node("pool", "nodePool: default")+node("rented", "nodePool: rented, autoscale: "+
		"{resources: {cpu: 7800m, memory: 30Gi, nvidia.com/gpu: 1}, labels: {nvidia.com/gpu.product: NVIDIA-A100-SXM4-40GB}}")+"|' values.yaml")
	s.changeStepByStep(t) // install would wait for an autoscaler
	s.label(t, "pooled", "pool")
	s.label(t, "rented", "rented")
	s.expect(t, "kubectl get node pool -o jsonpath={..annotations}", "gpu-kinds.*NVIDIA-A100.*NVIDIA-L4")
	affinity := func(requirement string) string {
		return "affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [" +
			"{matchExpressions: [{key: nvidia.com/gpu." + requirement + "}]}]}}},"
	}
	for name, c := range map[string]struct{ more, want string }{
		"a100":  {onA100 + "runtimeClassName: nvidia,", "GPU-a100-0"},
		"l4":    {"nodeSelector: {nvidia.com/gpu.product: NVIDIA-L4},", "GPU-l4-"},
		"small": {affinity(`memory, operator: Lt, values: ["30000"]`), "GPU-l4-"},
		"many":  {affinity(`count, operator: Gt, values: ["1"]`), "GPU-l4-"},
	} {
		s.createPod(t, "pooled", name, gpuPod(oneGPU, c.more))
		s.expect(t, "kubectl -n pooled exec "+name+" -- nvidia-smi", "^"+c.want)
		s.createPod(t, "pooled", name, gpuPod(oneGPU, c.more)) // a second apply
	}

	s.sh(t, "kubectl create priorityclass large --value=1000")
	s.createPod(t, "pooled", "typo", gpuPod("nvidia.com/gpu: 2", "priorityClassName: large, nodeSelector: {nvidia.com/gpu.product: L40},"))
	s.expect(t, "kubectl -n pooled events --for pod/typo", "UnschedulableOnNomad.*L40")
	s.sh(t, "kubectl -n pooled delete pod typo")
	// kube-scheduler sees a free GPU. Only the pod on the A100 is of use as a victim.
	s.createPod(t, "pooled", "large", gpuPod(oneGPU, "priorityClassName: large,"+affinity(`memory, operator: Gt, values: ["9000"]},
		{key: nvidia.com/gpu.product, operator: NotIn, values: [NVIDIA-L4]`)))
	s.expect(t, "kubectl -n pooled exec large -- nvidia-smi", "^GPU-a100-0$")
	s.expect(t, "kubectl -n pooled get pods -o name | xargs", "^pod/l4 pod/large pod/many pod/small$")

	s.sh(t, "kubectl -n pooled delete pods --all")
	s.createPod(t, "rented", "other", gpuPod(oneGPU, "nodeSelector: {nvidia.com/gpu.product: NVIDIA-H200},"))
	for i := range 2 {
		s.createPod(t, "rented", fmt.Sprint("new-", i), gpuPod(oneGPU, onA100))
	}
	s.expect(t, `for pod in $(`+ownPods("get pods -o jsonpath={..metadata.name}")+`); do
			kubectl get --raw /api/v1/namespaces/nomad-kubelet/pods/$pod:10248/proxy/metrics || true
		done | grep '^nomad_kubelet_clients_wanted'`, `node="rented"\S* 2$`)
	s.expect(t, "kubectl -n rented events --for pod/other", "would not match the node selector")
	s.sh(t, "kubectl -n rented delete pod other new-1")
	m := s.Machines()[1]
	s.shOn(t, m, `echo 'client { node_pool = "rented" }' >/etc/nomad.d/pool.hcl`)
	must(t, s.Stop(t.Context(), m.Nomad()))
	must(t, s.Start(t.Context(), m.Nomad()))
	s.expect(t, "kubectl -n rented exec new-0 -- nvidia-smi", "^GPU-a100-0$")
}

// testRestore lets Nomad forget the holder of the A100, which then ignores its signal. Nomad gives the device to another.
func (s gpuSite) testRestore(t *testing.T) {
	m := s.Machines()[1]
	forget := func(start func()) {
		s.expect(t, offers, allFree)
		s.sh(t, "rm -f backup.snap; nomad operator snapshot save backup.snap")
		start()
		s.sh(t, "nomad operator snapshot restore backup.snap; nomad-kubelet nomad-setup --apply")
		for _, m := range s.Machines() {
			must(t, s.Stop(t.Context(), m.Nomad()))
			must(t, s.Start(t.Context(), m.Nomad()))
		}
	}
	const stubborn = `trap "" TERM; exec hold-gpus`
	startPod := func(name string) {
		s.createPod(t, "own", name, strings.NewReplacer("Seconds: 5", "Seconds: 3600", "exec hold-gpus", stubborn).
			Replace(gpuPod(oneGPU, onA100)))
		s.expect(t, "kubectl -n own exec "+name+" -- nvidia-smi", "^GPU-a100-0$")
	}
	// takeOver lets a new pod wait for the only container whose name has a prefix, and then ends that.
	takeOver := func(prefix, holder, next string) {
		docker := "docker -H " + m.DockerHost()
		id := s.expect(t, docker+" ps -q -f name=^"+prefix, `^\w+$`)
		s.createPod(t, "own", next, gpuPod(oneGPU, onA100))
		s.expect(t, "kubectl -n own get pod "+next+" -o jsonpath={..message}", "GPU-a100-0 is still in use by "+holder)
		s.sh(t, docker+" exec "+id+" touch /tmp/done")
		s.expect(t, "kubectl -n own exec "+next+" -- nvidia-smi", "^GPU-a100-0$")
		s.sh(t, "kubectl -n own delete pods --all")
		s.holders(t)
	}

	// This job only names the device, and does not get it.
	s.submitGPUJob(t, "slice", a100, "", `device "nvidia/gpu/MODEL" {}`, "", `"hold-gpus", "NAME"`, `"sleep", "3600"`,
		`kill_timeout = "1s"`, `env { NVIDIA_VISIBLE_DEVICES = "GPU-a100-0" }`,
		`group "g" {`, "group \"g\" {\ncount = 2\nconstraint { distinct_hosts = true }")
	s.expect(t, "export DOCKER_HOST="+m.DockerHost()+"; docker ps -q -f name=^t-", `^\w+$`)
	startPod("beside")
	s.sh(t, "nomad job stop -detach -purge slice; kubectl -n own delete pod beside --grace-period=1")

	forget(func() { startPod("first") })
	s.sh(t, "kubectl -n own delete pod first --force --grace-period=0") // until then, kube-scheduler counts it
	takeOver("c-", "pod own/first", "after-pod")

	forget(func() {
		s.submitGPUJob(t, "named", a100, "", `"1s"`, `"9m"`, `"hold-gpus", `, `"sh", "-c", "trap '' TERM; exec hold-gpus $0", `)
		s.deviceOfJob(t, "named")
	})
	takeOver("t-", "Nomad allocation", "after-job")

	forget(func() { startPod("second") })
	s.runGPUJob(t, "whole", a100, "")
	s.expect(t, "kubectl -n own get pod second -o jsonpath={.status.phase}", "^Failed$")
	s.shOn(t, m, "truncate -s 0 /var/lib/gpus/*") // the kill follows the start of the job
}
