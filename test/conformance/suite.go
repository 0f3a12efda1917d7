package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// selection describes which specs to run.
type selection struct {
	keepAs      string // the name of the saved results in the repository; if empty, they are not saved
	focus, skip string // regular expressions
	labels      string // a ginkgo label filter
	procs       int    // the number of specs that run at the same time
	network     bool   // the specs need the pod network
	policies    bool   // the specs need NetworkPolicies
	class       string // the StorageClass, for the external storage suite
}

// networkSIG is the special interest group whose specs need the pod network.
const networkSIG = "network"

// usersSIG selects the specs of hostUsers and procMount.
const usersSIG, usersFocus = "userns", `\[sig-node\].*(HostUsers|ProcMount|User Namespaces)`

// The default selections.
const (
	defaultSkip = `Serial|Slow|Disruptive`
	// The serial run selects these labels.
	serialLabels = `Serial || Slow || Disruptive`
)

// focusOf returns a regular expression of the conformance specs of a special interest group.
func focusOf(sig string) string { return `\[sig-` + regexp.QuoteMeta(sig) + `\].*\[Conformance\]` }

func (s selection) ginkgoArgs() []string {
	args := []string{"--procs=" + strconv.Itoa(s.procs), "--focus=" + s.focus}
	if s.skip != "" {
		args = append(args, "--skip="+s.skip)
	}
	if s.labels != "" {
		args = append(args, "--label-filter="+s.labels)
	}
	return args
}

// command returns the command line for the report, with shell quotes.
func (s selection) command() string {
	var quoted []string
	for _, arg := range s.ginkgoArgs() {
		name, value, _ := strings.Cut(arg, "=")
		if strings.ContainsAny(value, `\ |[]*`) {
			value = "'" + value + "'"
		}
		quoted = append(quoted, name+"="+value)
	}
	quoted = append(quoted, "e2e.test -- --provider=skeleton")
	if s.class != "" {
		quoted = append(quoted, driverFlag("", s.class))
	}
	return "ginkgo " + strings.Join(quoted, " ")
}

// runSuite runs ginkgo against a cluster, and writes junit.xml and e2e.log to dir. Failed specs are not an error. It
// returns an error if ginkgo is interrupted or writes no report.
func (w workspace) runSuite(ctx context.Context, s selection, kubeconfig, dir string, out io.Writer) error {
	junit := filepath.Join(dir, "junit.xml")
	if err := os.Remove(junit); err != nil && !os.IsNotExist(err) {
		return err
	}
	log, err := os.Create(filepath.Join(dir, "e2e.log"))
	if err != nil {
		return err
	}
	defer log.Close()
	repoList := filepath.Join(dir, "registries.yaml")
	stop, err := serveRegistry(ctx, repoList)
	if err != nil {
		return err
	}
	defer stop()
	args := append(s.ginkgoArgs(), "--no-color", "--timeout=4h", "--output-dir="+dir, "--junit-report=junit.xml",
		filepath.Join(w.binDir, "e2e.test"), "--",
		"--kubeconfig="+kubeconfig, "--provider=skeleton",
		"--num-nodes=1", "--non-blocking-taints="+notMeasured.Key)
	programs := w.kubernetesDir()
	if s.class != "" {
		programs, args = w.binDir, append(args, driverFlag(w.root, s.class))
	}
	args = append(args, "--kubectl-path="+filepath.Join(programs, "kubectl"))
	cmd := exec.CommandContext(ctx, filepath.Join(w.binDir, "ginkgo"), args...)
	// Cancel with SIGTERM and then wait, so that ginkgo has time to stop its child processes.
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = 30 * time.Second
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "KUBE_TEST_REPO_LIST="+repoList)
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start ginkgo: %w", err)
	}
	followErr := follow(io.TeeReader(stdout, log), out)
	err = cmd.Wait()
	if ctx.Err() != nil {
		return fmt.Errorf("suite interrupted: %w", context.Cause(ctx))
	}
	if followErr != nil {
		return fmt.Errorf("read ginkgo's output: %w", followErr)
	}
	if _, statErr := os.Stat(junit); statErr != nil {
		return fmt.Errorf("ginkgo wrote no report (%v); see %s", err, log.Name())
	}
	return nil
}

var failedBullet = regexp.MustCompile(`^ \[(FAILED|PANICKED|TIMEDOUT)`)

// follow reads ginkgo's output to its end, and writes the progress to out. ginkgo writes a bullet for each spec that
// ran, followed by the state if it failed.
func follow(log io.Reader, out io.Writer) error {
	const bullet = '•'
	in := bufio.NewReader(log)
	done, failed := 0, 0
	for {
		char, _, err := in.ReadRune()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if char != bullet {
			continue
		}
		done++
		if next, _ := in.Peek(len(" [PANICKED]")); failedBullet.Match(next) {
			failed++
		}
		fmt.Fprintf(out, "  %3d done, %d failed\n", done, failed)
	}
}
