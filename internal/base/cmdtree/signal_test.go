//go:build unix

package cmdtree

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/textfile"
)

// program has a command for each way to be busy. Each prints a line when it is.
func program(verb string) {
	root := &cobra.Command{Use: "program"}
	add := func(name string, run func(*cobra.Command) error) *cobra.Command {
		cmd := &cobra.Command{Use: name, RunE: func(cmd *cobra.Command, _ []string) error {
			fmt.Println("busy")
			return run(cmd)
		}}
		root.AddCommand(cmd)
		return cmd
	}
	add("computes", func(*cobra.Command) error { time.Sleep(time.Hour); return nil })
	CleansUp(add("reads", func(*cobra.Command) error { _, err := textfile.ReadFrom(os.Stdin, 1); return err }))
	CleansUp(add("opens", func(*cobra.Command) error { _, err := textfile.Read("/dev/stdin"); return err }))
	CleansUp(add("cleans", func(cmd *cobra.Command) error {
		<-cmd.Context().Done()
		time.Sleep(patience * 3 / 2)
		return nil
	}))
	CleansUp(add("hangs", func(*cobra.Command) error { time.Sleep(time.Hour); return nil }))
	fmt.Print(Main(root, []string{verb}))
	os.Exit(0)
}

func TestSignals(t *testing.T) {
	if verb := os.Getenv("TEST_VERB"); verb != "" {
		program(verb)
	}
	for _, c := range []struct {
		verb   string
		signal syscall.Signal
		// again is the pause between signals, or 0 for one signal.
		again time.Duration
		want  string
	}{
		{"computes", syscall.SIGINT, 0, "130 "},
		{"computes", syscall.SIGTERM, 0, "143 "},
		{"reads", syscall.SIGINT, 0, "0 interrupted"},
		{"opens", syscall.SIGTERM, 0, "0 interrupted"},
		{"cleans", syscall.SIGINT, 0, "0 <nil>"},
		{"hangs", syscall.SIGINT, 100 * time.Millisecond, "130 "},
	} {
		t.Run(c.verb, func(t *testing.T) {
			t.Parallel()
			cmd := exec.Command(os.Args[0], "-test.run=^TestSignals$")
			cmd.Env = append(os.Environ(), "TEST_VERB="+c.verb)
			_, _ = cmd.StdinPipe() // it stays open
			stdout, _ := cmd.StdoutPipe()
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			defer time.AfterFunc(time.Minute, func() { _ = cmd.Process.Kill() }).Stop()
			out := bufio.NewReader(stdout)
			_, _ = out.ReadString('\n')
			go func() {
				for cmd.Process.Signal(c.signal) == nil && c.again > 0 {
					time.Sleep(c.again)
				}
			}()
			rest, _ := io.ReadAll(out)
			_ = cmd.Wait()
			if got := fmt.Sprintf("%d %s", cmd.ProcessState.ExitCode(), rest); got != c.want {
				t.Errorf("got the exit code and the result %q, want %q", got, c.want)
			}
		})
	}
}
