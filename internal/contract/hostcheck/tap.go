package hostcheck

const (
	// TapCheck names the check whether VMs can have the network tap.
	TapCheck = "network tap"
	// TapRemedy is for a client that fails it.
	TapRemedy = "the network tap needs /dev/net/tun and nftables for bridges (CONFIG_NF_TABLES_BRIDGE) on the client. " +
		"Without them, set defaultVMNetwork: user, or the pod's annotation nomad-kubelet.io/vm-network: user"
)
