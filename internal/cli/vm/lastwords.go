package vm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/remotecommand"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmboot"
)

// The limits for a guest's text after a failed wait.
const (
	quotedLines, quotedColumns = 15, 200
	quoteBytes                 = 64 << 10
	quotePatience              = 20 * time.Second
)

var (
	// terminalCodes matches the colours and the moves of the cursor in a boot.
	terminalCodes = regexp.MustCompile("\x1b(\\[[0-9;?=]*[A-Za-z]|c)")
	// erased matches a text that backspaces have removed.
	erased = regexp.MustCompile("^.*\b \b")
)

// plainLines returns the lines of a guest's text that a terminal would show. They can still have control characters.
func plainLines(text []byte) (lines []string) {
	for line := range strings.Lines(terminalCodes.ReplaceAllString(string(text), "")) {
		line = strings.TrimRight(line, " \r\n")
		line = erased.ReplaceAllString(line[strings.LastIndexByte(line, '\r')+1:], "")
		if strings.TrimSpace(line) != "" {
			lines = append(lines, strings.ReplaceAll(line, "\t", "  "))
		}
	}
	return lines
}

// consoleOf returns nothing for a pod that has no log.
func (s *session) consoleOf(ctx context.Context, pod *corev1.Pod, lines int64) []string {
	text, err := s.kube.CoreV1().Pods(pod.Namespace).
		GetLogs(pod.Name, &corev1.PodLogOptions{TailLines: &lines, LimitBytes: new(int64(quoteBytes))}).Do(ctx).Raw()
	if err != nil {
		return nil
	}
	return plainLines(text)
}

// showLastWords shows what the guest has said, once. Ctrl-C gets no such delay.
func (w *waiter) showLastWords(ctx context.Context) {
	pod := w.pod
	if w.pod = nil; pod == nil || errors.Is(ctx.Err(), context.Canceled) {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), quotePatience)
	defer cancel()
	console := w.consoleOf(ctx, pod, 3*quotedLines) // many are empty
	w.quote("The console's last lines:", console[max(0, len(console)-quotedLines):])
	if vmboot.In(&pod.Status).Reason != string(vmboot.CloudInitFailed) {
		return
	}
	// The error can quote the user-data, so it is not in the pod's status.
	out, in := io.Pipe()
	defer out.Close()
	go func() {
		in.CloseWithError(w.exec(ctx, pod, []string{"cloud-init", "status", "--long"}, remotecommand.StreamOptions{Stdout: in}))
	}()
	text, _ := io.ReadAll(io.LimitReader(out, quoteBytes)) // its exit code is 1
	status := plainLines(text)
	w.quote("cloud-init status --long:", status[:min(len(status), quotedLines)])
}

// quote marks each line, so that a guest cannot forge one of ours.
func (w *waiter) quote(title string, lines []string) {
	if len(lines) > 0 {
		w.show.note("%s", title)
	}
	for _, line := range lines {
		w.show.note("  | %s", fmt.Sprintf("%.*s", quotedColumns, line))
	}
}
