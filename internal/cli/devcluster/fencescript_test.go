package devcluster

import (
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

const testTools = "../../../tools/test/"

// machineWithRouter returns a machine whose default route leads to another namespace.
func machineWithRouter(t *testing.T) (machine, router *netlab.NS) {
	netlab.RequireRoot(t, "ip", "nft", "unshare")
	t.Setenv("FENCED", "")
	machine, router = netlab.New(t, "machine"), netlab.New(t, "router")
	netlab.Join(machine, "eth0", router, "eth0")
	machine.Run("ip address add 192.0.2.1/24 dev eth0")
	machine.Run("ip route add default via 192.0.2.2")
	return machine, router
}

// make sends SIGTERM only to its child, which is fence.sh.
func TestFenceScriptOutlastsItsCommand(t *testing.T) {
	machine, _ := machineWithRouter(t)
	file := t.TempDir() + "/pid"
	cmd := exec.Command(testTools+"fence.sh", testTools+"apart.sh", "sh", "-c", `echo $$ >"$0"; exec sleep 60`, file)
	machine.Must(cmd.Start)
	var pid int
	for limit := time.Now().Add(30 * time.Second); pid == 0; time.Sleep(20 * time.Millisecond) {
		text, _ := os.ReadFile(file) // until the command has written it, pid stays 0
		if pid, _ = strconv.Atoi(strings.TrimSpace(string(text))); time.Now().After(limit) {
			t.Fatal("the command has not started")
		}
	}
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait() // it ends by the signal
	if syscall.Kill(pid, syscall.SIGKILL) == nil {
		t.Errorf("the command still runs, with the tables %q", machine.Run("nft list tables"))
	}
}

// A VPN overrides the default route with two routes of its own.
func TestFenceScriptWithVPN(t *testing.T) {
	machine, router := machineWithRouter(t)
	netlab.Join(machine, "tun0", router, "tun0")
	machine.Run("ip address add 192.0.3.1/24 dev tun0")
	router.Run("ip address add 192.0.3.2/24 dev tun0")
	machine.Run("ip route add 0.0.0.0/1 via 192.0.3.2")
	machine.Run("ip route add 128.0.0.0/1 via 192.0.3.2")
	router.Run("nft add table ip seen ; add chain ip seen in { type filter hook prerouting priority 0 ; }")
	router.Run("nft add rule ip seen in ip daddr 10.96.0.1 counter")
	out, err := machine.Try(testTools+"fence.sh", "bash", "-c", "echo >/dev/udp/10.96.0.1/9 || true")
	if seen := router.Run("nft list table ip seen"); !strings.Contains(seen, "packets 0") {
		t.Errorf("a packet has left, and the fence says: %s", out)
	} else if err != nil || !strings.Contains(out, "The fence has stopped 1.") {
		t.Errorf("the fence has not seen the packet: %v: %s", err, out)
	}
}
