package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/lognotice"
)

const (
	powerCutLine = string(lognotice.PowerCut) + "\n"
	lastWords    = "echo last words; "
	// rotatesLog writes 30 MB, and so two files.
	rotatesLog = `yes "$(printf %1000s | tr ' ' '\1')" | head -n 30000; ` + lastWords
)

// cutPower turns a machine off, and checks that its disk has lost a write.
func cutPower(t *testing.T, m *devcluster.Machine) {
	t.Helper()
	file := filepath.Join(m.DataDir(), "unsynced")
	must(t, os.WriteFile(file, []byte("data"), 0o600))
	must(t, m.Kill(t.Context()))
	if got, _ := os.ReadFile(file); string(got) == "data" {
		t.Error("the power cut has kept an unsynced write")
	}
}

// syncLastWords waits for [lastWords]. It then syncs only Docker's files, as the kernel would after half a minute.
func (f fleet) syncLastWords(t *testing.T, m *devcluster.Machine, p *corev1.Pod) {
	t.Helper()
	eventually(t, time.Minute, p.Name+" has written its log", func() error {
		if got := logs(t, f.kube, p, &corev1.PodLogOptions{TailLines: new(int64(1))}); got != "last words\n" {
			return fmt.Errorf("it ends with %.50q", got)
		}
		return nil
	})
	script := fmt.Sprintf("sync $(readlink /var/log/pods/*_%s/c/0.bin)*", p.UID)
	if out, err := m.Command(t.Context(), "sh", "-c", script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// checkLogsOfPowerCut checks the pods of [fleet.testPowerCut]. Only the logs that were open have a notice.
func (f fleet) checkLogsOfPowerCut(t *testing.T, finished, never, work *corev1.Pod) {
	t.Helper()
	const end = "last words\n" + powerCutLine
	for _, c := range []struct {
		p        *corev1.Pod
		previous bool
		want     string
	}{
		{finished, false, ""},
		{never, false, strings.Repeat(strings.Repeat("\x01", 1000)+"\n", 30000) + end},
		{work, true, end},
		{work, false, "last words\n"},
	} {
		if got := logs(t, f.kube, c.p, &corev1.PodLogOptions{Previous: c.previous}); got != c.want {
			t.Errorf("the log of %s (previous: %t) has %d bytes, want %d. It ends with %q", c.p.Name, c.previous, len(got),
				len(c.want), got[max(0, len(got)-200):])
		}
	}
}
