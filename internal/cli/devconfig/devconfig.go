// Package devconfig turns the file of dev up --config into the settings of a development cluster. It keeps what decides
// how pods run, and drops all that names the real Nomad, the real cluster or their machines.
package devconfig

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/textfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devspec"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmimages"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// maxNodes is the number of ports that a development cluster has for the kubelet API.
const maxNodes = 8

// Values are the values of the Helm chart that a development cluster uses. As JSON, they are a values file again.
type Values struct {
	// Config has no defaults, and only the keys of [portable].
	Config       config.Config `json:"config"`
	SizedVolumes bool          `json:"sizedVolumes,omitempty"`
	VMImages     vmimages.List `json:"vmImages,omitzero"`
}

// portable lists the keys of a configuration that hold on each cluster. A new key is replaced until it is listed here.
var portable = []string{
	"defaultKernelRights", "defaultVMNetwork", "diskPressure", "logFormat", "logLevel", "nodeLabels", "nomadPriority",
	"orphanGuard", "virtualNodes", "volumes",
}

// Cluster has the flags of dev up that matter for the file.
type Cluster struct {
	// NomadAddress is that of the user's dev agent, or empty.
	NomadAddress                    string
	PodNetwork, NoTaints, Container bool
}

// Read reads a values file or a configuration file. It writes to out which of its keys the cluster does not use.
func Read(file string, cluster Cluster, out io.Writer) (*Values, error) {
	whole, err := config.LoadOrValues(file)
	for _, w := range config.FileWarnings(file) { // one of them can be the cause of the error
		fmt.Fprintln(out, "Warning:", w)
	}
	if err != nil {
		return nil, err
	}
	for _, w := range whole.Warnings() {
		fmt.Fprintln(out, "Warning:", w)
	}
	if n := len(whole.VirtualNodes); n > maxNodes {
		return nil, fmt.Errorf("%s: virtualNodes: a development cluster has room for %d, not %d: remove some from a copy",
			file, maxNodes, n)
	}
	data, err := textfile.Read(file)
	if err != nil {
		return nil, err
	}
	r := reader{Cluster: cluster, dropped: map[reason][]string{}}
	v, err := r.read(data, whole.Nomad.Address)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	if len(r.dropped) > 0 {
		fmt.Fprintf(out, "Using %s, except for these keys:\n", file)
	}
	for _, why := range slices.Sorted(maps.Keys(r.dropped)) {
		fmt.Fprintf(out, "  %s\n    %s\n", strings.Join(r.dropped[why], ", "), why)
	}
	return v, nil
}

// reason tells the user why the cluster does not use a key.
type reason string

const (
	own       reason = "The cluster has its own addresses, credentials and names."
	placement reason = "All pods run in the node pool and the namespace default of the cluster's Nomad."
	network   reason = "The cluster has its own network. Only with --pod-network does it enforce NetworkPolicies."
	fixed     reason = "The cluster has no autoscaler, and no other image for placeholders."
	noChart   reason = "The cluster runs without the Helm chart."
	container reason = "The container of --container lacks the rights for it."
	noTaints  reason = "With --no-taints, pods run on Nomad at once."
)

type reader struct {
	Cluster
	dropped map[reason][]string
}

func (r reader) drop(key string, why reason) { r.dropped[why] = append(r.dropped[why], key) }

type object = map[string]json.RawMessage

// read requires a valid file. nomad is its address of Nomad.
func (r reader) read(data []byte, nomad string) (*Values, error) {
	var top, settings object
	if err := config.DecodeSome(data, &top); err != nil {
		return nil, err
	}
	var chart struct {
		Values
		AdminNomadAddress string `json:"adminNomadAddress"`
	}
	prefix := ""
	if top["config"] == nil {
		top, settings = nil, top
	} else {
		prefix = "config."
		if err := cmp.Or(config.DecodeSome(data, &chart), json.Unmarshal(top["config"], &settings)); err != nil {
			return nil, err
		}
	}
	if sameHost(r.NomadAddress, nomad) || sameHost(r.NomadAddress, chart.AdminNomadAddress) {
		return nil, fmt.Errorf("--nomad-address %s is the Nomad of this file: name a dev agent with another address",
			r.NomadAddress)
	}
	for _, key := range slices.Sorted(maps.Keys(top)) {
		switch key {
		case "config", "sizedVolumes", "vmImages":
		case "adminNomadAddress":
			r.drop(key, own)
		case "podNetwork", "clusterDNS":
			r.drop(key, network)
		default:
			r.drop(key, noChart)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		if !slices.Contains(portable, key) {
			r.drop(prefix+key, own)
			delete(settings, key)
		}
	}
	if chart.SizedVolumes && r.Container {
		r.drop("sizedVolumes", container)
	}
	v := &Values{SizedVolumes: chart.SizedVolumes && !r.Container, VMImages: chart.VMImages}
	kept, err := json.Marshal(settings)
	if err := cmp.Or(err, config.Decode(kept, &v.Config)); err != nil {
		return nil, err
	}
	for i := range v.Config.VirtualNodes {
		r.adapt(&v.Config.VirtualNodes[i], fmt.Sprintf("%svirtualNodes[%d].", prefix, i))
	}
	return v, nil
}

// sameHost reports whether two URLs have the same host and port.
func sameHost(a, b string) bool { return endpoint(a) != "" && endpoint(a) == endpoint(b) }

// endpoint returns the host and the port of a URL in one form, or "".
func endpoint(address string) string {
	u, err := url.Parse(address)
	if err != nil || u.Host == "" {
		return ""
	}
	host := strings.ToLower(u.Hostname())
	if net.ParseIP(host).IsLoopback() {
		host = "localhost"
	}
	return net.JoinHostPort(host, cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[u.Scheme]))
}

// containerCapabilities are Docker's defaults (oci/caps/defaults.go in moby), and those that the container adds.
var containerCapabilities = append(strings.Fields(`AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL NET_BIND_SERVICE
	SETFCAP SETGID SETPCAP SETUID SYS_CHROOT`), devspec.AddedCapabilities...)

// adaptToContainer removes the access that no pod can get in the container. Such a pod is then rejected with the key,
// instead of failing with an error of runc.
func (r reader) adaptToContainer(access *translate.HostAccess, at string) {
	if access.Privileged {
		access.Privileged = false
		r.drop(at+"privileged", container)
	}
	var kept []string
	for _, given := range access.Capabilities {
		name := strings.TrimPrefix(strings.ToUpper(given), "CAP_")
		if slices.Contains(containerCapabilities, name) {
			kept = append(kept, given)
			continue
		}
		if r.drop(at+"capabilities["+printable.Line(given)+"]", container); name == "ALL" {
			kept = append(kept, containerCapabilities...)
		}
	}
	access.Capabilities = kept
}

// adapt clears the keys of a virtual node that the cluster cannot follow. at is the path of the node.
func (r reader) adapt(n *config.VirtualNode, at string) {
	dropIf := func(differs bool, key string, why reason) {
		if differs {
			r.drop(at+key, why)
		}
	}
	dropIf(n.NodePool != "" && n.NodePool != config.DefaultNodePool, "nodePool", placement)
	dropIf(n.Namespace != "" && n.Namespace != config.DefaultNamespace, "namespace", placement)
	dropIf(len(n.Datacenters) > 0, "datacenters", placement)
	n.NodePool, n.Namespace, n.Datacenters = "", "", nil

	if _, cni := n.Network.CNI(); cni {
		dropIf(!r.PodNetwork || n.Network != translate.NetworkNetbridge, "network", network)
		n.Network = ""
	}
	dropIf(n.NetworkPolicies && !r.PodNetwork, "networkPolicies", network)
	dropIf(n.BurstCIDR != "", "burstCIDR", network)
	dropIf(len(n.ClusterDNS) > 0, "clusterDNS", network)
	dropIf(n.ClusterDomain != "" && n.ClusterDomain != "cluster.local", "clusterDomain", network)
	n.NetworkPolicies, n.BurstCIDR, n.ClusterDNS, n.ClusterDomain = false, "", nil, ""

	if r.Container {
		r.adaptToContainer(&n.HostAccess, at+"hostAccess.")
	}
	dropIf(n.Autoscale != nil, "autoscale", fixed)
	n.Autoscale = nil
	if r.NoTaints {
		dropIf(n.Taints != nil && len(*n.Taints) > 0, "taints", noTaints)
		dropIf(n.Burst != nil, "burst", noTaints)
		n.Taints, n.Burst = nil, nil
	}
	if n.Burst != nil && n.Burst.Home != nil {
		dropIf(n.Burst.Home.PlaceholderImage != "", "burst.home.placeholderImage", fixed)
		n.Burst.Home.PlaceholderImage = ""
	}
}
