package devcluster

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

func TestRulesOfAnotherKubeProxyStay(t *testing.T) {
	need.Root(t)
	need.Programs(t, "nft", "iptables", "ip")
	command := func(line string) func(*testing.T) error {
		return func(t *testing.T) error { return run(t.Context(), "", strings.Fields(line)...) }
	}
	for sign, create := range map[string]func(*testing.T) error{
		"table ip kube-proxy":  command("nft add table ip kube-proxy"),
		"table ip6 kube-proxy": command("nft add table ip6 kube-proxy"),
		"chain KUBE-SERVICES":  command("iptables -t nat -N KUBE-SERVICES"),
		"device kube-ipvs0":    command("ip link add kube-ipvs0 type bridge"),
		"another development cluster": func(t *testing.T) error {
			return newCluster(Options{Dir: "/other"}).claimKubeProxyTables(t.Context())
		},
		"process": func(t *testing.T) error {
			path := filepath.Join(t.TempDir(), "kube-proxy")
			if err := os.Symlink("/bin/sh", path); err != nil {
				return err
			}
			cmd := exec.CommandContext(t.Context(), path)
			if _, err := cmd.StdinPipe(); err != nil {
				return err
			}
			t.Cleanup(func() { _ = cmd.Wait() })
			return cmd.Start()
		},
	} {
		t.Run(sign, func(t *testing.T) {
			runtime.LockOSThread() // the thread and its namespace end with the test
			if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
				t.Fatal(err)
			}
			if err := create(t); err != nil {
				t.Fatal(err)
			}
			ctx, c := t.Context(), newCluster(Options{Dir: "/own", CacheDir: "/own/cache"})
			before := listing(ctx, "nft", "list ruleset")
			if err := c.claimKubeProxyTables(ctx); err == nil || !strings.Contains(err.Error(), sign) {
				t.Errorf("got error %v, want one with %q", err, sign)
			}
			if err := c.clearServices(ctx); err != nil {
				t.Error(err)
			}
			if after := listing(ctx, "nft", "list ruleset"); after != before {
				t.Errorf("the rules have changed from\n%s\nto\n%s", before, after)
			}
		})
	}
}
