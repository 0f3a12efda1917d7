package podruntime

import (
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

const (
	// listIPv6 prints the addresses, and then disable_ipv6 of all, default, eth0 and lo.
	listIPv6 = `echo $(ip -o -6 address | awk '{ sub("^fe80.*", "link", $4); print $2, $4 }') \
		$(cd /proc/sys/net/ipv6/conf; cat all/disable_ipv6 default/disable_ipv6 eth0/disable_ipv6 lo/disable_ipv6)`
	oldDocker = "echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6"
)

func TestOnlyLoopbackHasIPv6(t *testing.T) {
	needRunc(t)
	need.File(t, "/proc/sys/net/ipv6")
	for name, test := range map[string]struct {
		docker, network string
		sysctls         map[string]string
		want            string
	}{
		"old-docker": {docker: oldDocker, want: "lo ::1/128 0 0 1 0\n"},
		"new-docker": {want: "lo ::1/128 0 0 1 0\n"},
		"own-sysctl": {sysctls: map[string]string{"net.ipv6.conf.all.disable_ipv6": "1"}, want: "1 1 1 1\n"},
		"dual-stack": {
			network: "ip address add 2001:db8::7/64 dev eth0 nodad; ip address flush dev eth0 scope link",
			want:    "lo ::1/128 eth0 2001:db8::7/64 0 0 0 0\n",
		},
	} {
		t.Run(name, func(t *testing.T) {
			c, namespace := newContainer(t, listIPv6), startPause(t, test.docker)
			shell(t, "/", "nsenter --net="+namespace+" sh -ec '"+test.network+"'")
			c.sysctls = test.sysctls
			c.want(runtimespec.Container{})
			if got, err := c.run(namespace); err != nil || got != test.want {
				t.Errorf("got %q and error %v, want %q", got, err, test.want)
			}
		})
	}
}

// What an init container has changed stays for the next container, but not for a new namespace.
func TestIPv6IsSetUpOnce(t *testing.T) {
	needRunc(t)
	need.File(t, "/proc/sys/net/ipv6")
	allocation, first := t.TempDir(), startPause(t, oldDocker)
	for _, step := range []struct{ namespace, want string }{
		{first, "lo ::1/128 0 0 1 0\n"}, {first, "1 1 1 1\n"}, {startPause(t, oldDocker), "lo ::1/128 0 0 1 0\n"},
	} {
		c := newContainer(t, listIPv6)
		c.bind(allocation+"/alloc", "/alloc")
		c.want(runtimespec.Container{})
		if got, err := c.run(step.namespace); err != nil || got != step.want {
			t.Errorf("got %q and error %v, want %q", got, err, step.want)
		}
		shell(t, "/", "nsenter --net="+step.namespace+" sh -c '"+oldDocker+"'")
	}
}
