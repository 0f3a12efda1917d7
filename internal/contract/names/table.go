package names

var (
	namespaceLabels      = Place{Kind: "Namespace", Field: Labels}
	namespaceAnnotations = Place{Kind: "Namespace", Field: Annotations}
	podLabels            = Place{Kind: Pod, Field: Labels}
	podAnnotations       = Place{Kind: Pod, Field: Annotations}
	podSelector          = Place{Kind: Pod, Field: Selector}
	claimLabels          = Place{Kind: Claim, Field: Labels}
	claimAnnotations     = Place{Kind: Claim, Field: Annotations}
	nodeLabels           = Place{Kind: "Node", Field: Labels}
	nodeAnnotations      = Place{Kind: "Node", Field: Annotations}
	nodeTaints           = Place{Kind: "Node", Field: "taints"}
	serviceLabels        = Place{Kind: "Service", Field: Labels}
	serviceAnnotations   = Place{Kind: "Service", Field: Annotations}
	leaseAnnotations     = Place{Kind: "Lease", Field: Annotations}
	volumeLabels         = Place{Kind: "PersistentVolume", Field: Labels}
	volumeAnnotations    = Place{Kind: "PersistentVolume", Field: Annotations}
	volumeAttributes     = Place{Kind: "PersistentVolume", Field: "attributes"}
	containerLabels      = Place{Kind: "Docker container", Field: Labels}

	ofPod, ofNode, taint = on(podAnnotations), on(nodeLabels), on(nodeTaints)
)

func on(places ...Place) []Place { return places }

// Table has a section for each table of docs/reference/annotations.md, in the order of that page. After a change, run:
//
//	go test ./test/docs -run Names -update
var Table = []Section{
	{Yours: true, Rows: []Row{
		{"run", on(namespaceLabels.with("always", "sandbox", "never")),
			"`always`, `sandbox` or `never`: whether pods run on Nomad", "namespaces"},
		{"run", on(podLabels.only("never"), claimLabels.only("never")),
			"`never` exempts it from `always`", "namespaces"},
		{"node", on(namespaceLabels.with(BesideRun)), "the virtual node for its pods", "namespaces"},
		{"site", on(namespaceLabels.with(BesideRun)), "the site for its pods", "several Nomads"},
		{"network-policies", on(namespaceLabels.with("ignore")),
			"`ignore` admits pods with unenforced policies", "namespaces"},
		{"burst", on(podLabels.with("never")), "`never` keeps it from bursting", "bursting"},
		{"address-pinned", on(nodeLabels.with("true")), "`true`: Talos skips `hostCIDR`", "Talos"},
	}},
	{Yours: true, Rows: []Row{
		{"constraints", ofPod, "a list of Nomad constraints: `{attribute, operator, value}`", "placement"},
		{"affinities", ofPod, "such a list, each item with a `weight` from -100 to 100", "placement"},
		{"gpu-selector", ofPod, "a label selector for the GPUs of its client", "GPUs"},
		{"sandbox-network", ofPod, "`none` leaves a sandbox only its loopback device", "untrusted code"},
		{"separate-files", ofPod, "the volumes in which its writers have their own files, or `true`", "writers"},
	}},
	{Yours: true, VM: true, Rows: []Row{
		{"image-checksum", ofPod, "the checksum of an image from a URL, such as `sha256:...`", "images"},
		{"vm-image-path", ofPod, "the path of the disk in a container image", "images"},
		{"vm-kernel", ofPod, "a kernel file on the client, which qemu boots directly", "images"},
		{"vm-initrd", ofPod, "a file on the client with the RAM disk for that kernel", "images"},
		{"vm-cmdline", ofPod, "the command line of that kernel", "images"},
		{"vm-root-volume", ofPod, "the pod's volume that keeps the root disk. It must be a claim", "disks"},
		{"vm-ssh-keys", ofPod, "public keys for the default user, one on each line", "guest"},
		{"vm-user-data", ofPod, "user-data for cloud-init", "guest"},
		{"vm-user-data-from", ofPod, "`VOLUME` or `VOLUME/KEY`: user-data from a Secret or ConfigMap", "guest"},
		{"vm-network-config", ofPod, "network-config for cloud-init", "guest"},
		{"vm-ready", ofPod, "`agent` or `cloud-init`: what the start waits for", "guest"},
		{"vm-on-stop", ofPod, "`shutdown` (the default), `suspend` or `on-request`", "suspend"},
		{"vm-network", ofPod, "`tap` or `user`: the network mode of qemu", "VMs"},
		{"vm-address", ofPod, "`new` (the default), or `keep` for the same address in each pod", "address"},
		{"vm-lan", ofPod, "the name of a LAN, in which the VM gets a second card", "LAN"},
		{"vm-lan-mac", ofPod, "the MAC of that card", "LAN"},
		{"vm-cpu-topology", ofPod, "`SOCKETS,CORES,THREADS`", "VMs"},
		{"vm-cpu-features", ofPod, "`hyperv`, `nested` or `pmu`, with commas between them", "VMs"},
		{"vm-hugepages", ofPod, "`true` uses the client's huge pages", "VMs"},
		{"vm-pci-devices", ofPod, "PCI addresses on the client, with commas between them", "VMs"},
		{"vm-cds", ofPod, "on each line, a file on the client, or a URL and an optional checksum", "installers"},
		{"vm-screen", ofPod, "`true` serves VNC at port 5900, for `kubectl port-forward`", "installers"},
		{"vm-firmware", ofPod, "`uefi`, or a client's file with UEFI firmware. The default is BIOS", "installers"},
		{"vm-firmware-vars", ofPod, "a file on the client with the first UEFI variables", "installers"},
		{"vm-tpm", ofPod, "`true` adds a TPM 2", "installers"},
		{"vm-disk-bus", ofPod, "`virtio` or `sata`, for the root disk", "installers"},
		{"vm-network-card", ofPod, "`virtio` or `e1000`", "installers"},
		{"vm-definition", ofPod, "the version of the virtual hardware, such as `3`", "VM design"},
	}},
	{Yours: true, Rows: []Row{
		{"nomad-import", on(serviceAnnotations),
			"the service of Nomad's registry that gives it endpoints", "Nomad jobs"},
		{"nomad-port", on(serviceAnnotations), "the name or number of the port that leads there", "Nomad jobs"},
		{"nomad-tag", on(serviceAnnotations), "imports only the instances with this tag", "Nomad jobs"},
		{"consul-export", on(serviceAnnotations, namespaceAnnotations),
			"`true` registers it, or its Services, in Consul", "Consul"},
		{"consul-service", on(serviceAnnotations), "its name in Consul", "Consul"},
		{"consul-port", on(serviceAnnotations), "the name or number of the port to export or import", "Consul"},
		{"consul-import", on(serviceAnnotations), "the Consul service that gives it endpoints", "Consul"},
		{"consul-import", on(namespaceAnnotations), "Consul services with commas between them, or `*`", "Consul"},
		{"consul-tag", on(serviceAnnotations), "imports only the instances with this tag", "Consul"},
		{"allow-change.nomad-kubelet.io/ID", on(leaseAnnotations),
			"on `nomad-kubelet-config`, `true` accepts a harmful change", "changes"},
	}},
	{Rows: []Row{
		{"provided-by", ofNode, "`nomad`", "Nodes"},
		{"virtual-node", ofNode, "the name in the configuration", "Nodes"},
		{"site", ofNode, "the site, if any", "several Nomads"},
		{"region", ofNode, "Nomad's region", "configuration"},
		{"node-pool", ofNode, "Nomad's node pool", "configuration"},
		{"network", ofNode, "the key `network`, with `-` for `/`, such as `cni-netbridge`", "configuration"},
		{"sandbox", ofNode, "`true` or `false`: whether a runtime for sandboxes is configured", "namespaces"},
		{"runtime.nomad-kubelet.io/CLASS", ofNode,
			"`true` or `false`: whether a client can run that RuntimeClass", "placement"},
		{"kvm", ofNode, "`true`, `some` or `false`: whether its clients have KVM", "VMs"},
	}},
	{Rows: []Row{
		{"client", ofNode, "the name of the client", "Nodes"},
		{"client-id", ofNode, "its ID", "Nodes"},
		{"node-class", ofNode, "its node class", "Nodes"},
		{"meta.nomad-kubelet.io/KEY", ofNode, "its metadata, for each key in `clientMeta`", "Nodes"},
		{"host-volume.nomad-kubelet.io/NAME", ofNode, "`true` for each of its host volumes", "Nodes"},
	}},
	{Rows: []Row{
		{"provider", taint, "`NoSchedule`, `PreferNoSchedule`: by default, with the value `nomad`", "placement"},
		{"unready", taint, "`NoSchedule`: while the client is not ready for pods", "Node state"},
		{"ineligible", taint, "`NoSchedule`: while the client is drained or ineligible", "Node state"},
		{"retired", taint, "`NoSchedule`: when the client has left the pool", "Node state"},
		{"refused", taint, "`PreferNoSchedule`: when a pod moves off the client", "Node state"},
		{"empty", taint, "`PreferNoSchedule`: on an empty client of a pool that scales", "pool size"},
	}},
	{Rows: []Row{
		{"job", ofPod, "the ID of its Nomad job", "clients"},
		{"allocation", ofPod, "the ID of its allocation", "clients"},
		{"client", ofPod, "the name of its client", "clients"},
		{"ui", ofPod, "the URL of its allocation in Nomad's UI", "clients"},
		{"lan-address", ofPod, "the address of its VM in a LAN", "LAN"},
		{"added", ofPod, "what the webhook has added to it", "admission"},
		{"burst", on(podLabels), "`allowed` when it may burst", "bursting"},
	}},
	{Rows: []Row{
		{"Placed", on(Place{Kind: "Pod", Field: "conditions"}),
			"`False` while no client can run it", "troubleshooting"},
		{"Booted", on(Place{Kind: "Pod", Field: "conditions"}), "`False` if a VM's boot has failed", "guest"},
		{"Withdrawn", on(Place{Kind: "Pod", Field: "conditions"}), "why its job is being replaced", "placement"},
		{"NomadReachable", on(Place{Kind: "Node", Field: "conditions"}),
			"`False` while Nomad is unreachable", "troubleshooting"},
		{"ClientsReady", on(Place{Kind: "Node", Field: "conditions"}),
			"`False` while a client is not ready for pods", "Node state"},
		{"Eligible", on(Place{Kind: "Node", Field: "conditions"}),
			"`False` while its client is drained or ineligible", "Node state"},
	}},
	{Rows: []Row{
		{"provider", on(nodeAnnotations), "`nomad`: nomad-kubelet has registered it", ""},
		{"gpu-kinds", on(nodeAnnotations), "in a pool, the labels for GPUs of its clients", "GPUs"},
		{"applied-taints", on(nodeAnnotations), "the taints that nomad-kubelet has added", ""},
		{"applied-config", on(leaseAnnotations), "the configuration that running pods depend on", ""},
		{"refused", on(podAnnotations, podSelector), "why a new pod is refused", ""},
		{"workload", on(podLabels), "on a placeholder pod of bursting, the ID of its workload", ""},
		{"installation", on(podLabels), "on such a pod, the ID of the installation", ""},
		{"vm", on(podLabels, claimLabels, serviceLabels), // kubectl expose copies it
			"the name of its VM, for the command `vm`", ""},
		{"vm-stopped", on(claimAnnotations), "how the command `vm` has stopped its VM", ""},
		{"snapshot", on(claimLabels), "the name of its snapshot", ""},
		{"snapshot-of", on(claimAnnotations), "the claims that this snapshot copies", ""},
		{"snapshot-taken", on(claimAnnotations), "the moment of this snapshot's data", ""},
		{"source-uid", on(claimAnnotations), "the first UID of the claim that it copies", ""},
		{"vm-order", on(claimAnnotations), "the latest order of `vm`, with its result", ""},
		{"restore", on(claimAnnotations), "no effect; the next order removes it", ""},
		{"restore-status", on(claimAnnotations), "no effect; the next order removes it", ""},
		{"copied", on(claimAnnotations), "the time of its latest move", ""},
		{"site", on(volumeLabels), "the site, if any", ""},
		{"moving", on(volumeAnnotations), "the ID of its move", ""},
		{"move", on(volumeAnnotations, volumeLabels), "a move, and whether it is decided", ""},
		{"move-unreported", on(volumeAnnotations), "`true` until a command reports its move", ""},
		{"replacement", on(volumeAnnotations), "the new form of a volume that is replaced", ""},
		{"vm-address", on(volumeLabels), "`keep` asks for an address; `stand-in` during a move", ""},
		{"vm-address-used-by", on(volumeAnnotations), "`CLIENT/ALLOCATION/TIME` of its last VM", ""},
		{"vm-lan", on(volumeLabels), "the LAN in which it keeps a MAC", ""},
		{"vm-lan-mac", on(volumeLabels), "that MAC, with dashes", ""},
		{"client", on(volumeAttributes), "the ID of the client with the data", ""},
		{"enforce-size", on(volumeAttributes), "`true` if its size is enforced", ""},
		{"vm-definition", on(volumeAttributes), "the version of a VM's hardware", ""},
		{"vm-cpu", on(volumeAttributes), "the client's `qemu_cpu` at its creation", ""},
	}},
	{Rows: []Row{
		{"policies-refuse", on(Place{Kind: "MutatingWebhookConfiguration", Field: Annotations}),
			"`true`: policies enforce refusals", ""},
		{"netbridge", on(Place{Kind: "ConfigMap", Field: Labels}),
			"in a record of netbridge, the first part of its name", ""},
		{"imported-allocation", on(Place{Kind: "EndpointSlice", Field: Annotations}),
			"the allocation that netbridge has imported", ""},
		{"consul-import-made", on(serviceLabels),
			"`netbridge.nomad-kubelet.io`, which has made the Service", ""},
		{"vm-address-assigned", on(volumeAnnotations), "the address that netbridge gives its VM", ""},
		{"vm-address-refused", on(volumeAnnotations), "why netbridge gives it none", ""},
		{"uninstalled", on(podSelector), "`true`: with this, `uninstall` stops netbridge's DaemonSet", ""},
		{"volume", on(Place{Kind: "CertificateSigningRequest", Field: "signerName"}),
			"the command `volume` has made it", ""},
		{"disk-image", on(containerLabels), "the agent copies a VM's disk from it", ""},
		{"dev-image", on(Place{Kind: "Docker image", Field: Labels}), "`true` on the image of `dev`", ""},
		{"dev-dir", on(containerLabels), "the state directory of the owner of a `dev` cluster", ""},
		{"dev-flags", on(containerLabels), "the flags of the first `dev up`", ""},
	}},
}
