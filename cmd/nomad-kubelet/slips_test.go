package main

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/cmdtree"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/slipwalk"
)

func TestSlips(t *testing.T) {
	slipwalk.Check(t, newRootCommand, "vm", "install", "test", "run", "approve-certificates",
		"dev up", "dev demo", "dev run", "dev prove", "dev inside")
}

func TestErrorsOfSlips(t *testing.T) {
	disk := filepath.Join(t.TempDir(), "disk")
	if err := errors.Join(os.WriteFile(disk, nil, 0o600), os.Truncate(disk, 64<<30)); err != nil {
		t.Fatal(err)
	}
	const large = "DISK is too large"
	for line, want := range map[string]string{
		"vm lsit":                      `unknown command "lsit" for "nomad-kubelet vm": did you mean list?`,
		"vm console":                   "received 0: see nomad-kubelet vm console --help",
		"translate -f DISK":            "32 MiB of input",
		"translate -f - --config DISK": large,
		"run --config DISK":            large,
		"vm list --kubeconfig DISK":    "--kubeconfig: " + large,
	} {
		root := newRootCommand()
		root.SetErr(io.Discard)
		args := strings.Fields(line)
		args[len(args)-1] = strings.ReplaceAll(args[len(args)-1], "DISK", disk)
		err := cmdtree.Execute(t.Context(), root, args)
		if err == nil || !strings.Contains(strings.ReplaceAll(err.Error(), disk, "DISK"), want) {
			t.Errorf("%s: got the error %v, want %q", line, err, want)
		}
	}
}

func TestInterruptedBundleLeavesNoFile(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	file := filepath.Join(t.TempDir(), "a.zip")
	kubeconfig := writeFile(t, "kubeconfig", `{current-context: c, contexts: [{name: c, context: {cluster: c}}],
 clusters: [{name: c, cluster: {server: "`+server.URL+`"}}]}`)
	err := cmdtree.Execute(ctx, newRootCommand(), []string{"bundle", file, "--kubeconfig", kubeconfig})
	if _, left := os.Stat(file); err == nil || left == nil {
		t.Errorf("got the error %v, and the file exists: %t", err, left == nil)
	}
}
