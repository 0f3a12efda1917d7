package install

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/textfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/platform"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	// The name of the Secret with Nomad's credentials, and the directory where the chart mounts it.
	secretName = Name + "-nomad"
	secretDir  = "/etc/nomad-kubelet/nomad/"
	// The keys of the Secret.
	tokenKey, caKey, certKey, keyKey = "token", "ca.crt", "tls.crt", "tls.key"
)

// values are the parts of the chart's values file that the commands need.
type values struct {
	AdminNomadAddress string          `json:"adminNomadAddress"`
	HostNetwork       bool            `json:"hostNetwork"`
	Oversubscription  *bool           `json:"oversubscription"`
	Replicas          *int            `json:"replicas"`
	PodNetwork        json.RawMessage `json:"podNetwork"`
	Config            json.RawMessage `json:"config"`

	path string
	text []byte
	// isNew is true if the plan writes the file.
	isNew bool
	// config is the decoded Config, with its defaults.
	config     *config.Config
	podNetwork config.PodNetwork
	// otherNetwork lists the virtual nodes that do not use the pod network.
	otherNetwork []string
}

// readValues reads the chart's values file. It fails if the Nomad address or region in the file differs from the
// environment variables NOMAD_ADDR and NOMAD_REGION.
func (c *Clusters) readValues(path string) (*values, error) {
	data, err := textfile.Read(path)
	if err != nil {
		return nil, fmt.Errorf("%w: set --values, or restore the file with: helm get values -o yaml", err)
	}
	v, err := parseValues(path, data)
	if err != nil {
		for _, w := range config.FileWarnings(path) { // a repeated key can be the cause
			err = fmt.Errorf("%w\n%s", err, w)
		}
		return nil, err
	}
	env, nomad := api.DefaultConfig(), v.config.Nomad
	if env.Address != nomad.Address && env.Address != v.AdminNomadAddress || env.Region != nomad.Region {
		return nil, fmt.Errorf("%s is for another Nomad: set NOMAD_ADDR=%s NOMAD_REGION=%s, or if it is the same Nomad, "+
			"add adminNomadAddress: %s to the file", path, cmp.Or(v.AdminNomadAddress, nomad.Address), nomad.Region, env.Address)
	}
	return v, nil
}

func parseValues(path string, data []byte) (*values, error) {
	v := &values{path: path, text: data, config: &config.Config{}}
	if err := config.DecodeSome(data, v); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if err := config.Decode(v.PodNetwork, &v.podNetwork); err != nil {
		return nil, fmt.Errorf("%s: podNetwork: %w", path, err)
	}
	err := config.Decode(v.Config, v.config)
	for _, vn := range v.config.VirtualNodes {
		if vn.Network != "" && vn.Network != translate.NetworkNetbridge {
			v.otherNetwork = append(v.otherNetwork, vn.Name)
		}
	}
	if err == nil && v.config.Nomad.Address == "" {
		err = errors.New("nomad.address is missing: set it, or name another file with --values")
	}
	if err == nil && v.config.Site != "" && v.podNetwork.On() {
		err = errors.New("site: only the release without a site can have the pod network: remove podNetwork")
	}
	if err == nil {
		v.config.Complete()
		err = v.config.Validate()
	}
	if err != nil {
		return nil, fmt.Errorf("%s: config: %w", path, err)
	}
	return v, nil
}

// planValues reads the values file. If the file is missing and the chart is not installed, it plans to create the file
// from Nomad's environment variables and the platform. If edit is not nil, it can change that file.
func (c *Clusters) planValues(
	ctx context.Context, p *Plan, o SetupOptions, on *platform.Cluster, edit func(valueTree) error,
) (*values, error) {
	v, unread := c.readValues(o.Values)
	switch {
	case unread != nil && !errors.Is(unread, fs.ErrNotExist):
		return nil, unread
	case o.Site.Validate() != nil:
		return nil, fmt.Errorf("--site: %w", o.Site.Validate())
	case unread == nil && o.Site != "" && o.Site != v.config.Site:
		return nil, fmt.Errorf("--site: %s is for %s: name a new file with -f", o.Values, v.config.Site.Release())
	case unread == nil:
		o.Site = v.config.Site
	}
	if err := c.kubectl.useSite(ctx, o.Site); err != nil {
		return nil, err
	}
	installed, err := c.hasChart(ctx)
	if err != nil {
		return nil, err
	}
	if err := unread; installed || err == nil {
		if err == nil && o.PodNomadAddress != "" && o.PodNomadAddress != v.config.Nomad.Address {
			err = fmt.Errorf("--pod-nomad-address: %s exists: change config.nomad.address there", o.Values)
		}
		return v, err
	}
	nomad, err := nomadFromEnvironment(o.PodNomadAddress)
	if err != nil {
		return nil, err
	}
	needs := on.Values()
	data, err := firstValues(nomad, needs, o.Site, c.id)
	if err == nil && edit != nil {
		data, err = editValues(data, edit)
	}
	if err != nil {
		return nil, err
	}
	reasons := append([]string{"It has the values for the Helm chart. You can edit it: later runs only read it.",
		"Platform: " + string(on.Kind())}, needs.Reasons...)
	p.writeFile(o.Values, data, 0o644, strings.Join(reasons, "\n"))
	if v, err = parseValues(o.Values, data); err == nil {
		v.isNew = true
	}
	return v, err
}

// nomadFromEnvironment returns the connection to Nomad for the chart's pods. The default of address is NOMAD_ADDR.
func nomadFromEnvironment(address string) (config.Nomad, error) {
	env := api.DefaultConfig()
	nomad := config.Nomad{
		Address: cmp.Or(address, env.Address), Region: env.Region, TLSServerName: env.TLSConfig.TLSServerName,
		TokenFile: secretDir + tokenKey,
	}
	switch {
	case strings.Contains(address, "@"):
		return nomad, errors.New("--pod-nomad-address has a user or password, which would appear in a ConfigMap: remove it")
	case !isRemote(nomad.Address):
		return nomad, fmt.Errorf("pods in Kubernetes cannot reach %s: set NOMAD_ADDR or --pod-nomad-address to a URL "+
			"with a network address", nomad.Address)
	case env.TLSConfig.Insecure || env.TLSConfig.CAPath != "":
		return nomad, errors.New("NOMAD_SKIP_VERIFY and NOMAD_CAPATH are not supported: set NOMAD_CACERT instead")
	}
	if env.TLSConfig.CACert != "" {
		nomad.CAFile = secretDir + caKey
	}
	if env.TLSConfig.ClientCert != "" {
		nomad.CertFile, nomad.KeyFile = secretDir+certKey, secretDir+keyKey
	}
	return nomad, nil
}

// firstValues returns a new values file. It ends with the virtual node, so that a user can append settings to that.
// id is the ID that Kubernetes gives. The file has the cluster ID that nomad-kubelet would derive from it.
func firstValues(nomad config.Nomad, needs platform.Values, name site.Name, id string) ([]byte, error) {
	chart := struct {
		platform.ChartValues
		AdminNomadAddress string `json:"adminNomadAddress,omitempty"`
	}{ChartValues: needs.Chart}
	if admin := api.DefaultConfig().Address; admin != nomad.Address {
		chart.AdminNomadAddress = admin
	}
	type settings struct {
		Cluster       string              `json:"cluster"`
		VMNetwork     string              `json:"defaultVMNetwork"`
		KernelRights  bool                `json:"defaultKernelRights"`
		Kubelet       config.Kubelet      `json:"kubelet,omitzero"`
		NodeLabels    map[string]string   `json:"nodeLabels,omitempty"`
		Nomad         config.Nomad        `json:"nomad"`
		NomadPriority string              `json:"nomadPriority"`
		Site          site.Name           `json:"site,omitempty"`
		VirtualNodes  []map[string]string `json:"virtualNodes"`
	}
	nodes := []map[string]string{
		{"name": name.Object(config.DefaultVirtualNode), "nodePool": config.DefaultNodePool, "namespace": "kubernetes"},
	}
	all := settings{
		name.Cluster(id), translate.VMNetworkTap, true, needs.Kubelet, needs.Labels, nomad, config.SafePriority, name, nodes,
	}
	return encodeValues(chart, all)
}

// encodeValues returns a values file with the key config at its end.
func encodeValues(chart, config any) ([]byte, error) {
	first, firstErr := yaml.Marshal(chart)
	last, lastErr := yaml.Marshal(map[string]any{"config": config})
	const header = "# Values for the Helm chart. docs/reference/configuration.md describes the keys of config.\n" +
		"# Back up this file. Do not copy config.cluster to another cluster that runs at the same time.\n"
	return slices.Concat([]byte(header), bytes.TrimPrefix(first, []byte("{}\n")), last), cmp.Or(firstErr, lastErr)
}

// podNamespaces returns the Nomad namespaces in which pods run.
func podNamespaces(cfg *config.Config) (names []string) {
	for _, n := range cfg.VirtualNodes {
		names = append(names, n.Namespace)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// isRemote reports whether address is a URL that other machines could reach.
func isRemote(address string) bool {
	u, err := url.Parse(address)
	return err == nil && u.Host != "" && u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback()
}
