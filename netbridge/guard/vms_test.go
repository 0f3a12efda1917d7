package guard

import "testing"

// A guest can send only while its address is on this client, and its move leaves the connections of others alone.
func TestVMComesAndGoes(t *testing.T) {
	r := lab(t)
	r.Run("ip addr add 10.77.9.1/30 dev cni0")
	r.pod.Run("ip addr add 10.77.9.2/30 dev eth0")
	client := rules()
	client.Bridge, client.Local = "cni0", prefixes("10.77.5.0/25")
	ensure := func(vms ...string) (c Changes) {
		client.VMs = prefixes(vms...)
		r.Must(func() (err error) { c, err = r.guard.Ensure(t.Context(), client, false); return err })
		return c
	}
	ensure("10.77.9.0/30")
	if got := source(t, r.pod, r.far, "10.77.1.2:0", "10.77.9.2"); got != "10.77.9.2" {
		t.Errorf("the far pod sees the VM as %s", got)
	}
	r.Run("iptables -t mangle -A FORWARD -j MARK --set-mark 0x4000") // as for a NodePort
	r.flannel()
	if got := source(t, r.pod, r.far, "10.77.1.2:0", "10.244.1.2"); got != "10.78.0.1" {
		t.Errorf("the far pod sees a marked packet from %s", got)
	}
	if c := ensure("10.77.9.4/30"); !c.Written || c.ConntrackDeleted > 0 {
		t.Errorf("the move of a VM has caused %+v", c)
	}
	if got := source(t, r.pod, r.far, "10.77.1.2:0", "10.77.9.2"); got != "nobody" {
		t.Errorf("the VM that was left behind still sends, as %s", got)
	}
}
