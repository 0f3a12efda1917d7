package vm

import (
	"context"
	"fmt"
	"os"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// The tests also run the guest scripts with busybox's shell.
func TestMain(m *testing.M) {
	if err := devcluster.Require(context.Background(),
		[]devcluster.Prerequisite{devcluster.Program("busybox", "busybox-static")}, true, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(m.Run())
}
