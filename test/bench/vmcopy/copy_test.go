package vmcopy

import (
	"bufio"
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/debianguest"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

var (
	strict = flag.Bool("strict", false, "fail when a goal is missed")
	output = flag.String("figures", "../../../.dev/bench-vm-copy.json", "the JSON file to write")
	rounds = flag.Int("rounds", 3, "how often each tool copies in each direction")
)

const (
	size = 256 << 20
	// inGuest is in memory, so that the guest's disk does not count.
	inGuest = "/dev/shm/file"
)

// quickBoot leaves out the steps of cloud-init that take long without KVM.
const quickBoot = "#cloud-config\nssh_genkeytypes: [ed25519]\ncloud_config_modules: []\n"

const manifest = `{apiVersion: v1, kind: Pod, metadata: {name: vm, annotations: %s}, spec: {
  runtimeClassName: nomad-vm, terminationGracePeriodSeconds: 1,
  nodeSelector: {type: virtual-kubelet}, tolerations: [{key: nomad-kubelet.io/provider, operator: Exists}],
  containers: [{name: vm, image: %q, ports: [{containerPort: 22}], resources: {requests: {cpu: 1, memory: 1Gi}}}]}}`

type bench struct {
	*testing.B
	cluster *testbed.Cluster
	agent   procfs.Proc
}

// A tool copies between a local path and remote.
type tool struct {
	command []string
	remote  string
}

// A result is one copy, with the peak of the agent's anonymous memory in MiB.
type result struct {
	took   time.Duration
	memory uint64
}

func BenchmarkCopy(tb *testing.B) {
	b := bench{B: tb, cluster: testbed.Up(tb, devcluster.Options{VMImage: true})}
	b.Setenv("KUBECONFIG", b.cluster.KubeconfigFile())
	kubectl := filepath.Join(testbed.Bin, "kubectl")
	key := b.boot()
	cp := tool{[]string{kubectl, "cp"}, "vm:" + inGuest}
	scp := tool{append([]string{"scp", "-P", b.forward(kubectl)}, debianguest.SSHOptions(key)...),
		"debian@127.0.0.1:" + inGuest}

	tenth := b.both(cp, b.randomFile(size/10))
	file := b.randomFile(size)
	var ours, theirs [2][]time.Duration
	var most uint64
	for range *rounds {
		own, other := b.both(cp, file), b.both(scp, file)
		for i := range own {
			ours[i], theirs[i] = append(ours[i], own[i].took), append(theirs[i], other[i].took)
			most = max(most, own[i].memory)
		}
	}
	report := figures.New(*strict)
	for i, name := range []string{"256 MiB into a VM", "256 MiB out of a VM"} {
		report.Detail(name, fmt.Sprint("kubectl cp ", ours[i], ", scp ", theirs[i]))
		own, other := figures.Median(ours[i]).Seconds(), figures.Median(theirs[i]).Seconds()
		report.Goal(tb, "kubectl cp, "+name, fmt.Sprintf("%.1f s (%.2f)", own, own/other),
			fmt.Sprintf("scp through port-forward: %.1f s", other), "at most as long", own <= other)
	}
	const slack = 16 // the garbage collector has not reached its steady state after a tenth
	few := max(tenth[0].memory, tenth[1].memory)
	report.Goal(tb, "the agent's memory in kubectl cp", fmt.Sprint(most, " MiB"),
		fmt.Sprintf("a tenth of the data: %d MiB", few), fmt.Sprintf("at most %d MiB more", slack), most <= few+slack)
	b.cluster.Must(report.Write(*output))
}

// boot starts the VM, and returns the file of its SSH key.
func (b *bench) boot() (key string) {
	image := debianguest.Install(b, testbed.Cache)
	key, public := debianguest.SSHKey(b)
	// The program xz is faster than the agent.
	b.cluster.Must(exec.CommandContext(b.Context(), "tar", "-xf", image, "-C", filepath.Dir(image)).Run())
	annotations, _ := json.Marshal(map[string]string{ // a map of strings always marshals
		translate.AnnotationVMSSHKeys: public, translate.AnnotationVMReady: "cloud-init",
		translate.AnnotationVMUserData: quickBoot,
	})
	b.cluster.Kubectl(fmt.Sprintf(manifest, annotations, filepath.Join(filepath.Dir(image), "disk.raw")), "create", "-f", "-")
	b.cluster.Kubectl("", "wait", "--for=condition=Ready", "pod/vm", "--timeout=6m")
	pid, err := b.cluster.AgentPID()
	b.cluster.Must(err)
	b.agent, err = procfs.NewProc(pid)
	b.cluster.Must(err)
	return key
}

// forward returns a local port that leads to the guest's sshd.
func (b *bench) forward(kubectl string) (port string) {
	cmd := exec.CommandContext(b.Context(), kubectl, "port-forward", "--address=127.0.0.1", "pod/vm", ":22")
	out, err := cmd.StdoutPipe()
	b.cluster.Must(err)
	b.cluster.Must(cmd.Start())
	b.Cleanup(func() { _ = cmd.Wait() }) // the end of the context kills it
	line, err := bufio.NewReader(out).ReadString('\n')
	b.cluster.Must(err)
	return regexp.MustCompile(`:(\d+) ->`).FindStringSubmatch(line)[1]
}

func (b *bench) randomFile(size int64) string {
	f, err := os.Create(filepath.Join(b.TempDir(), "file"))
	b.cluster.Must(err)
	defer f.Close()
	_, err = io.CopyN(f, rand.Reader, size)
	b.cluster.Must(err)
	b.cluster.Must(f.Sync())
	return f.Name()
}

// both copies a file into the guest and back, and compares the result.
func (b *bench) both(t tool, file string) [2]result {
	back := file + ".back"
	results := [2]result{b.run(t, file, t.remote), b.run(t, t.remote, back)}
	b.cluster.Must(exec.CommandContext(b.Context(), "cmp", file, back).Run())
	b.cluster.Must(os.Remove(back))
	b.cluster.Kubectl("", "exec", "vm", "--", "rm", inGuest)
	return results
}

// run times the whole command.
func (b *bench) run(t tool, from, to string) (r result) {
	cmd := exec.CommandContext(b.Context(), t.command[0], slices.Concat(t.command[1:], []string{from, to})...)
	cmd.Stderr = os.Stderr
	look := time.NewTicker(50 * time.Millisecond)
	defer look.Stop()
	begin, ended := time.Now(), make(chan error, 1)
	go func() { ended <- cmd.Run() }()
	for {
		select {
		case err := <-ended:
			r.took = time.Since(begin)
			fmt.Printf("%s to %s: %.1f s, agent %d MiB\n", filepath.Base(cmd.Path), to, r.took.Seconds(), r.memory)
			b.cluster.Must(err)
			return r
		case <-look.C:
			status, err := b.agent.NewStatus()
			b.cluster.Must(err)
			r.memory = max(r.memory, status.RssAnon>>20)
		}
	}
}
