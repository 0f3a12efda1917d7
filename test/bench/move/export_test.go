package move

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// writingVM has two claims. It keeps overwriting 64 MiB at up to 16 MiB/s, without a sync. Beside that, it writes and
// syncs one block after the other, and notes the time after each.
const writingVM = `
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: root}, spec: %[1]s}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: %[1]s}
---
apiVersion: v1
kind: Pod
metadata:
  name: vm
  annotations:
    nomad-kubelet.io/vm-root-volume: root
    nomad-kubelet.io/vm-kernel: %[2]s
    nomad-kubelet.io/vm-initrd: %[3]s
    nomad-kubelet.io/vm-cmdline: console=ttyS0 quiet no_timer_check
spec:
  runtimeClassName: nomad-vm
  nodeSelector: {type: virtual-kubelet}
  tolerations: [{key: nomad-kubelet.io/provider, operator: Exists}]
  containers:
  - name: vm
    image: scratch
    resources: {requests: {cpu: 500m, memory: 256Mi}}
    volumeMounts: [{name: data, mountPath: /data}]
    readinessProbe: {exec: {command: [test, -e, /tmp/times]}, periodSeconds: 2, timeoutSeconds: 10}
    command:
    - sh
    - -c
    - |
      dd if=/dev/urandom of=/tmp/random bs=1M count=4
      fill() { dd if=/tmp/random of=$1 bs=4M seek=$2 conv=notrunc 2>/dev/null; }
      for i in $(seq 0 63); do fill /dev/vda $i; fill /data/large $i; done
      sync
      while :; do for i in $(seq 0 15); do fill /data/large $i; usleep 250000; done; done &
      while :; do
        dd if=/tmp/random of=/data/block bs=4k count=1 conv=notrunc,fsync 2>/dev/null
        read now idle </proc/uptime; echo $now >>/tmp/times
      done
  volumes:
  - {name: root, persistentVolumeClaim: {claimName: root}}
  - {name: data, persistentVolumeClaim: {claimName: data}}
`

// BenchmarkExportVM measures, in the guest, the longest time that one write takes during an export of both claims.
func BenchmarkExportVM(tb *testing.B) {
	const goal = 2 * time.Second
	b := bench{B: tb, report: figures.New(*strict)}
	b.cluster = testbed.Up(tb, devcluster.Options{VMImage: true}).Cluster
	b.Setenv("KUBECONFIG", b.cluster.KubeconfigFile())
	const claim = "{storageClassName: nomad-host-volume, accessModes: [ReadWriteOnce], " +
		"resources: {requests: {storage: 1Gi}}}"
	b.run(fmt.Sprintf(writingVM, claim, devcluster.VMKernelPath, devcluster.VMInitrdPath), "kubectl create -f -")
	b.run("", "kubectl wait pod/vm --for=condition=Ready --timeout=4m")
	var exports, with, without []time.Duration
	for range *rounds {
		var took time.Duration
		with = append(with, b.longestWrite(func() {
			begin := time.Now()
			out := b.run("", "nomad-kubelet volume export root data --dir "+b.TempDir())
			if strings.Contains(out, "Warning") {
				b.Errorf("the export was not frozen: %s", out)
			}
			took = time.Since(begin)
		}))
		exports, without = append(exports, took), append(without, b.longestWrite(func() { time.Sleep(took) }))
	}
	b.report.Detail("export of a VM", fmt.Sprint("exports ", exports, ", longest writes ", with, ", without ", without))
	b.report.Goal(b.B, "longest write of a guest during an export",
		fmt.Sprintf("%s; an export takes %.1f s", slices.Max(with), figures.Median(exports).Seconds()),
		fmt.Sprint("without an export: ", slices.Max(without)), fmt.Sprint("at most ", goal), slices.Max(with) <= goal)
	b.must(b.report.Write(filepath.Join(filepath.Dir(*output), "bench-export.json")))
}

// longestWrite returns the longest time between two writes of the guest while f runs.
func (b bench) longestWrite(f func()) (longest time.Duration) {
	inGuest := func(script string) string { return b.run(script, "kubectl exec -i vm -- sh") }
	inGuest(": >/tmp/times; until [ -s /tmp/times ]; do usleep 100000; done")
	f()
	var last time.Duration
	const awaitWrite = "n=$(wc -l </tmp/times); while [ $(wc -l </tmp/times) = $n ]; do usleep 100000; done"
	for seconds := range strings.FieldsSeq(inGuest(awaitWrite + "; cat /tmp/times")) {
		now, err := time.ParseDuration(seconds + "s")
		if b.must(err); last > 0 {
			longest = max(longest, now-last)
		}
		last = now
	}
	return longest
}
