package agent

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod/vmparts"
)

// dockerWithKernel has the runtime of VM pods.
type dockerWithKernel struct {
	client.APIClient
	kernel string
}

func (d dockerWithKernel) Info(context.Context, client.InfoOptions) (r client.SystemInfoResult, _ error) {
	r.Info.Runtimes = map[string]system.RuntimeWithStatus{
		vmpod.Runtime: {Runtime: system.Runtime{Args: []string{vmpod.Flag + d.kernel}}},
	}
	return r, nil
}

// A client gets no VM pods until it has a virtiofsd that keeps files intact.
func TestOldVirtiofsdKeepsVMPodsAway(t *testing.T) {
	if path, err := vmparts.Virtiofsd(vmpod.OwnKernel); err == nil {
		t.Skipf("the check would find %s", path)
	}
	root := t.TempDir()
	check, program := virtiofsdCheck{docker: dockerWithKernel{kernel: root + "/boot/vmlinuz-1"}}, filepath.Join(root, vmparts.VirtiofsdFile)
	for _, tc := range []struct{ version, want string }{{"1.4.0", "too old, and would damage files: install"}, {"1.13.2", ""}} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(program), 0o755),
			os.WriteFile(program, []byte("#!/bin/sh\necho virtiofsd "+tc.version), 0o755)); err != nil {
			t.Fatal(err)
		}
		check.due = time.Time{}
		if got := check.problem(t.Context()); !strings.Contains(got, tc.want) || (got == "") != (tc.want == "") {
			t.Errorf("%s: got %q, want %q", tc.version, got, tc.want)
		}
	}
}
