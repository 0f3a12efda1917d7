// Package devimage gives tests a Docker engine of their own, and builds the image of dev up --container in it.
package devimage

import (
	"context"
	"crypto/sha256"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

//go:embed bases.sh
var basesScript string

// The names of the base images. They change with the script.
var (
	debian     = fmt.Sprintf("base-debian:%.6x", sha256.Sum256([]byte(basesScript)))
	micromamba = strings.Replace(debian, "debian", "micromamba", 1)
)

// Flags choose the base images.
var Flags = " --build-arg DEBIAN=" + debian + " --build-arg MICROMAMBA=" + micromamba

// User is the ID of a user and of a group without rights, except that they may use an [Engine].
const User = 54321

// cache keeps the images between runs.
var cache = filepath.Join(testbed.Cache, "dev-image")

// DataRoot is the data directory of all engines.
var DataRoot = filepath.Join(cache, "docker")

// Engine is a Docker engine in its own process and mount namespaces. Only one can run at a time.
type Engine struct {
	// Host is its DOCKER_HOST.
	Host string
	// PID is that of a process in its network namespace.
	PID int
	// Stop ends the engine with all its containers.
	Stop func()
}

// Isolated starts an engine with Docker's default network, in a network namespace without a route to the outside.
func Isolated(tb testing.TB) *Engine {
	return start(tb, []string{"--net"}, "ip link set lo up; ", "")
}

// start starts an engine, which ends with the test.
func start(tb testing.TB, namespaces []string, setup, flags string) *Engine {
	tb.Helper()
	need.Machine(tb)
	testbed.Must(tb, devcluster.Prerequisites(tb.Context(), devcluster.Options{Dir: "."}, true, os.Stdout))
	testbed.Must(tb, os.MkdirAll(cache, 0o755))
	lock, err := filelock.Exclusive(tb.Context(), cache+"/lock")
	testbed.Must(tb, err)
	dir, err := os.MkdirTemp("", "engine")
	testbed.Must(tb, err)
	// Without the machine's containerd in sight, dockerd starts its own.
	script := setup + fmt.Sprintf(`chmod 755 %[1]s; echo {} >%[1]s/daemon.json
		for dir in /run/containerd /run/docker; do mkdir -p $dir; mount -t tmpfs run $dir; done
		dockerd --config-file %[1]s/daemon.json --host unix://%[1]s/sock --group %[2]d --pidfile %[1]s/pid \
			--data-root %[5]s --exec-opt native.cgroupdriver=cgroupfs --cgroup-parent /nk-dev-image \
			%[4]s >%[3]s/dockerd.log 2>&1 &
		wait`, dir, User, cache, flags, DataRoot)
	cmd := exec.Command("unshare", append(namespaces, "--pid", "--mount-proc", "--kill-child", "sh", "-ec", script)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	testbed.Must(tb, cmd.Start())
	e := &Engine{Host: "unix://" + dir + "/sock", PID: cmd.Process.Pid}
	const clear = "docker ps -aq | xargs -r docker rm -f; docker volume ls -q | xargs -r docker volume rm"
	e.Stop = func() {
		if cmd.ProcessState != nil {
			return
		}
		_, _ = e.try(clear) // the next start repeats it
		_, _ = cmd.Process.Kill(), cmd.Wait()
		testbed.Expect(tb, time.Minute, e.try, "! docker ps", "")
		_, _ = e.try("find /sys/fs/cgroup -depth -type d -path '*/nk-dev-image*' -delete") // empty ones do no harm
		os.RemoveAll(dir)
		lock.Close()
	}
	tb.Cleanup(e.Stop)
	testbed.Expect(tb, time.Minute, e.try, "docker ps || { tail "+cache+"/dockerd.log; false; }", "")
	e.Run(tb, clear)
	return e
}

func (e *Engine) try(script string) (string, error) {
	cmd := exec.CommandContext(context.Background(), "bash", "-eo", "pipefail", "-c", script)
	cmd.Env = append(os.Environ(), "DOCKER_HOST="+e.Host, "DOCKER_CONTEXT=")
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// Run runs a script as root, in which docker uses the engine.
func (e *Engine) Run(tb testing.TB, script string) string {
	tb.Helper()
	out, err := e.try(script)
	if err != nil {
		tb.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// Build builds the image from the programs in bin, and returns its name. All later engines have it. It removes the
// images of other programs. flags are further ones of dev image.
func Build(tb testing.TB, flags ...string) string {
	tb.Helper()
	need.Programs(tb, "micromamba")
	debootstrap := []devcluster.Prerequisite{devcluster.Program("debootstrap", "debootstrap"), devcluster.DebianKeys()}
	testbed.Must(tb, devcluster.Require(tb.Context(), debootstrap, true, os.Stdout))
	// This engine uses the machine's network, and leaves its devices and rules alone.
	e := start(tb, nil, "", "--bridge=none --iptables=false --ip-forward=false --ip-masq=false")
	defer e.Stop()
	work := tb.TempDir()
	testbed.Must(tb, os.WriteFile(work+"/bases.sh", []byte(basesScript), 0o644))
	e.Run(tb, fmt.Sprintf("cd %s; docker image inspect %s %s || sh bases.sh %[2]s %[3]s", work, debian, micromamba))
	out := strings.Fields(e.Run(tb, testbed.Bin+"/nomad-kubelet dev image"+Flags+" "+strings.Join(flags, " ")))
	name := out[len(out)-1]
	e.Run(tb, "docker images nomad-kubelet-dev --format '{{.Repository}}:{{.Tag}}' | "+
		"sed /"+name+"/d | xargs -r docker rmi")
	return name
}
