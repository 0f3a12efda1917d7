package packages

import (
	"fmt"
	"testing"
)

// systemd writes its own list of devices into a container's cgroup at each resize and each reload.
func TestGPUsUnderSystemd(t *testing.T) {
	m, slot := newMachine(t)
	startCluster(t, m, slot)
	m.run(t, "sh /share/gpus.sh")
	client{m, formats[0]}.join(t)
	m.want(t, "docker info -f '{{.CgroupDriver}}'", "^systemd$")
	pods := map[string]int{"one": 1, "two": 1, "none": 0}
	for name, gpus := range pods {
		here.run(t, fmt.Sprintf(`kubectl create -f - <<'END'
apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  nodeSelector: {kubernetes.io/hostname: nomad}
  tolerations: [{key: nomad-kubelet.io/provider, operator: Exists}]
  containers:
  - name: c
    image: busybox:1.36
    resources: {requests: {cpu: 50m, memory: 32Mi}, limits: {cpu: 100m, memory: 64Mi, nvidia.com/gpu: %d}}
END`, name, gpus))
	}
	// Each pod makes its own nodes for both devices. Without a driver, an open that the cgroup allows gives ENXIO.
	const opens = `for pod in none one two; do kubectl exec $pod -- sh -c 'for n in 0 1; do
			[ -e /dev/try$n ] || mknod /dev/try$n c 195 $n; head -c1 /dev/try$n 2>&1 | grep -q "not permitted" || printf $n
		done; printf ,'; done`
	here.await(t, "kubectl get pods --no-headers | grep -c Running", "^3$")
	first := "^" + here.want(t, opens, "^,(0,1|1,0),$") + "$"
	resize := func(cpu string) {
		for name := range pods {
			here.run(t, "kubectl patch pod "+name+` --subresource resize -p '{"spec": {"containers": [{"name": "c",
				"resources": {"limits": {"cpu": "`+cpu+`"}}}]}}'`)
			here.await(t, "kubectl get pod "+name+" -o jsonpath={..containerStatuses[0].resources.limits.cpu}", "^"+cpu+"$")
		}
	}
	resize("200m")
	here.want(t, opens, first)
	m.run(t, "systemctl daemon-reload")
	here.want(t, opens, first)
	here.want(t, "kubectl get pods -o jsonpath={..restartCount}", "^0 0 0$")

	// The agent does the same for a container whose runtime has not: the cgroup allows more than systemd knows.
	here.run(t, stopAgent)
	m.await(t, "! pgrep -f 'nomad-kubelet-agent$'", "^$")
	m.run(t, `rm -r /run/nomad-kubelet/gpus
		[ -d /sys/fs/cgroup/devices ] || exit 0
		for scope in $(grep -ls '^c 195:' $(find /sys/fs/cgroup/devices -name devices.list)); do
			dir=${scope%/*}; rule=$(grep '^c 195:' $scope)
			systemctl set-property --runtime ${dir##*/} DeviceAllow= DeviceAllow='/dev/null rwm'
			sleep 1; echo "$rule" >$dir/devices.allow
		done`)
	here.run(t, nomadSetup)
	m.await(t, "ls /run/nomad-kubelet/gpus/*.json | wc -l", "^2$")
	resize("300m")
	here.await(t, opens, first)
}
