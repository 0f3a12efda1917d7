package network

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

var (
	strict      = flag.Bool("strict", false, "fail when a goal is missed")
	rounds      = flag.Int("rounds", 7, "number of rounds in which each overlay is measured")
	tcpDuration = flag.Duration("stretch", 1500*time.Millisecond, "how long to send over TCP in a round")
	calls       = flag.Int("calls", 2000, "number of round trips in a round, over UDP and over TCP each")
	idle        = flag.Duration("idle", 20*time.Second, "how long to measure an idle agent")
	connections = flag.Int("connects", 2000, "number of connections, to ClusterIPs and to the pod each")
	output      = flag.String("figures", "../../../.dev/bench-network.json", "the JSON file to write")
)

// insideEnv is set if this process runs in its own network namespace.
const insideEnv = "BENCH_NETWORK_INSIDE"

// bin is the absolute path of the repository's bin directory.
var bin = harness.Bin

var report *figures.Report

func TestMain(m *testing.M) {
	flag.Parse()
	if flag.Lookup("test.bench").Value.String() == "" {
		os.Exit(m.Run())
	}
	need.MachineForMain()
	code, err := run(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench-network:", err)
		code = 1
	}
	os.Exit(code)
}

func run(m *testing.M) (code int, err error) {
	if os.Geteuid() != 0 {
		return 0, errors.New("needs root for network namespaces")
	}
	if os.Getenv(insideEnv) == "" {
		return runInNamespace()
	}
	report = figures.New(*strict)
	code = m.Run()
	return code, report.Write(*output)
}

// runInNamespace runs this program again in a new network namespace, and returns its exit code.
func runInNamespace() (int, error) {
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	cmd := exec.Command(self, os.Args[1:]...)
	cmd.Env = append(os.Environ(), insideEnv+"=1")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGTERM}
	var exit *exec.ExitError
	if err := cmd.Run(); err != nil && !errors.As(err, &exit) {
		return 0, err
	}
	return cmd.ProcessState.ExitCode(), nil
}

// requirePrograms skips the benchmark if a program is missing in bin and in PATH.
func requirePrograms(b *testing.B, programs ...string) {
	b.Helper()
	for _, p := range programs {
		if _, err := os.Stat(filepath.Join(bin, p)); err == nil {
			continue
		}
		if _, err := exec.LookPath(p); err != nil {
			b.Skipf("needs %s", p)
		}
	}
}

var must = harness.Must

// await polls until ok returns true. The benchmark waits for other processes, which cannot notify it.
func await(b *testing.B, what string, limit time.Duration, ok func() bool) {
	b.Helper()
	for end := time.Now().Add(limit); !ok(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			b.Fatalf("no %s within %s", what, limit)
		}
	}
}

// quantiles returns the median and the p99 in microseconds.
func quantiles(list []time.Duration) string {
	return fmt.Sprintf("p50 %d µs, p99 %d µs", figures.Quantile(list, 0.5).Microseconds(),
		figures.Quantile(list, 0.99).Microseconds())
}
