package move

import (
	"crypto/rand"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

var (
	strict = flag.Bool("strict", false, "fail when a goal is missed")
	output = flag.String("figures", "../../../.dev/bench-move.json", "the JSON file to write")
	only   = flag.String("only", "", "measure only this claim: large or many")
	rounds = flag.Int("rounds", 3, "how often each claim moves")
)

const bin = "../../../bin"

type bench struct {
	*testing.B
	cluster *devcluster.Cluster
	report  *figures.Report
}

func (b bench) must(err error) {
	b.Helper()
	testbed.Must(b, err)
}

func (b bench) run(stdin, line string) string {
	args := strings.Fields(line)
	cmd := exec.CommandContext(b.Context(), filepath.Join(bin, args[0]), args[1:]...)
	cmd.Stdin = strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	if err != nil {
		b.Fatalf("%s: %v\n%s", line, err, out)
	}
	return string(out)
}

func BenchmarkMove(tb *testing.B) {
	b := bench{B: tb, report: figures.New(*strict)}
	b.cluster = testbed.Up(tb, devcluster.Options{Clients: 2}).Cluster
	b.Setenv("KUBECONFIG", b.cluster.KubeconfigFile())
	for _, c := range []struct {
		name, claim string
		files, size int
	}{{"1 GiB", "large", 1, 1 << 30}, {"100,000 files of 1 KiB", "many", 100_000, 1 << 10}} {
		if *only != "" && *only != c.claim {
			continue
		}
		// A tenth of the data shows whether memory grows.
		files := max(c.files/10, 1)
		b.claim(c.claim+"-tenth", files, c.files*c.size/10/files)
		_, few := b.move(c.claim+"-tenth", b.cluster.Machines()[1])
		b.compare(c.name, c.claim, b.claim(c.claim, c.files, c.size), few)
	}
	log, err := os.ReadFile(b.cluster.LogFile(devcluster.NomadKubelet))
	if b.must(err); strings.Count(string(log), "agent has a direct connection") != 2 {
		b.Error("the agents have not kept one direct connection each")
	}
	b.must(b.report.Write(*output))
}

// claim creates a claim with random data on the first client, and returns its path in a client's data_dir.
func (b bench) claim(name string, files, size int) string {
	b.run("apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: "+name+"}\n"+
		"spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}", "kubectl create -f -")
	b.run(strings.Repeat("\x00", 1024), "nomad-kubelet volume import --to client-1 "+name)
	path := "nomad-kubelet-volumes/" + b.run("", "kubectl get pvc -o jsonpath={.spec.volumeName} "+name)
	for i := range files {
		dir := filepath.Join(b.cluster.Machines()[0].DataDir(), path, fmt.Sprint(i/1000))
		b.must(os.MkdirAll(dir, 0o755))
		f, err := os.Create(filepath.Join(dir, fmt.Sprint(i)))
		b.must(err)
		_, err = io.CopyN(f, rand.Reader, int64(size))
		b.must(err)
		b.must(f.Close())
	}
	return path
}

func (b bench) compare(name, claim, path string, few memory) {
	var moves, tars, syncs []time.Duration
	var most memory
	machines := b.cluster.Machines()
	for range *rounds {
		plain, synced := b.tar(machines[0], machines[1], path)
		took, used := b.move(claim, machines[1])
		moves, tars, syncs = append(moves, took), append(tars, plain), append(syncs, synced)
		most = memory{max(most.leader, used.leader), max(most.agent, used.agent)}
		slices.Reverse(machines)
	}
	b.report.Detail(name, fmt.Sprint("move ", moves, ", tar ", tars, ", with sync ", syncs))
	move, tar, synced := figures.Median(moves).Seconds(), figures.Median(tars).Seconds(), figures.Median(syncs).Seconds()
	b.report.Goal(b.B, "move "+name, fmt.Sprintf("%.1f s (%.1f times)", move, move/tar),
		fmt.Sprintf("tar %.1f s; with sync %.1f s", tar, synced), "at most 3 times tar", move <= 3*tar)
	const slack = 32 // a slow disk fills the buffers of the connections, and the garbage collector doubles that
	b.report.Goal(b.B, "memory, "+name, most.String(), "a tenth of the data: "+few.String(),
		fmt.Sprintf("at most %d MiB more", slack), most.leader <= few.leader+slack && most.agent <= few.agent+slack)
}

// tar returns the time until both tars have ended, and until the copy is on the disk. Each tar has the socket itself.
func (b bench) tar(from, to *devcluster.Machine, path string) (plain, synced time.Duration) {
	dir, err := os.MkdirTemp(to.DataDir(), "tar")
	b.must(err)
	tar, err := exec.LookPath("tar")
	b.must(err)
	receiver := to.Command(b.Context(), "busybox", "nc", "-l", "-p", "7000", "-e", tar, "-xBC", dir)
	b.must(receiver.Start())
	b.must(to.Command(b.Context(), "timeout", "30", "sh", "-c",
		"until ss -ltn | grep -q :7000; do sleep 0.1; done").Run())
	syscall.Sync()
	begin := time.Now()
	b.must(from.Command(b.Context(), "bash", "-c", `tar -cC "$0" . >/dev/tcp/$1/7000`,
		filepath.Join(from.DataDir(), path), to.Address.String()).Run())
	b.must(receiver.Wait())
	plain = time.Since(begin)
	syscall.Sync()
	return plain, time.Since(begin)
}

// memory has the highest anonymous memory of nomad-kubelet and of an agent, in MiB.
type memory struct{ leader, agent uint64 }

func (m memory) String() string { return fmt.Sprintf("leader %d MiB, agent %d MiB", m.leader, m.agent) }

// awaitErased keeps the work that follows a move out of the next measurement.
func (b bench) awaitErased(claim string) {
	begin := time.Now()
	for _, m := range b.cluster.Machines() {
		b.must(m.Command(b.Context(), "sh", "-c", `while ls -d "$0"/nomad-kubelet-volumes/.deleted-*; do sleep 0.2; done`,
			m.DataDir()).Run())
	}
	b.report.Detail("erasing the old copy of "+claim, time.Since(begin).String())
}

// move times the whole command.
func (b bench) move(claim string, to *devcluster.Machine) (took time.Duration, most memory) {
	defer b.awaitErased(claim)
	peaks := map[int]*uint64{b.cluster.PID(devcluster.NomadKubelet): &most.leader}
	for _, m := range b.cluster.Machines() {
		pid, err := m.AgentPID()
		b.must(err)
		peaks[pid] = &most.agent
	}
	cmd := exec.CommandContext(b.Context(), bin+"/nomad-kubelet", "volume", "move", claim, "--to", to.Name, "--apply")
	cmd.Stderr = os.Stderr
	syscall.Sync()
	begin, ended := time.Now(), make(chan error)
	go func() { ended <- cmd.Run() }()
	for {
		select {
		case err := <-ended:
			b.must(err)
			return time.Since(begin), most
		case <-time.After(50 * time.Millisecond):
		}
		for pid, peak := range peaks {
			process, err := procfs.NewProc(pid)
			b.must(err)
			status, err := process.NewStatus()
			b.must(err)
			*peak = max(*peak, status.RssAnon>>20)
		}
	}
}
