package install

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// networkState lists what the pod network adds to Consul and to both machines.
func (s *site) networkState() string {
	return `consul kv get -recurse; consul acl policy list; consul acl token list; consul catalog nodes
	for on in "" "ip netns exec ` + s.slot.NodeNetns + `"; do
		$on sh -c 'ip -br link; nft list tables; iptables-save' 2>&1 | grep -E 'nb0|nb1|nbr0|netbridge|kube-proxy' | sort
	done`
}

// configurePodNetwork adds the pod network to values.yaml.
func (s *site) configurePodNetwork(t *testing.T) {
	image, host := s.pushKubeProxy(t), s.slot.Host.String()
	fabric, agent := "{}", "{}"
	if s.platform.NAT {
		fabric = fmt.Sprintf("{relay: {node: on-prem, endpoint: %q}}", devcluster.RelayEndpoint)
		agent = "{device: " + devcluster.OnPremWireGuard + "}"
	}
	s.sh(t, fmt.Sprintf(`cat - values.yaml >new.yaml <<END
podNetwork:
  consulAddress: $CONSUL_HTTP_ADDR
  apiServer: https://`+host+`:%d
  kubeProxyImage: %s
  fabric: %s
  agent: %s
  jobVariables: {nomad_address: %q, endpoint: `+host+`, cni_config_dir: %s,
    cni_bin_dir: %[7]s, state_dir: %[7]s, socket: %[7]s/agent.sock}
END
		mv new.yaml values.yaml`, s.Ports.APIServer, image, fabric, agent, s.NomadAddress(), s.CNIConfigDir(),
		s.Dir()+"/netbridge"))
}

// addPodNetwork follows the section of docs/install.md, and returns its output.
func (s *site) addPodNetwork(t *testing.T) string {
	if route := s.routeToPods(); route != "" {
		s.sh(t, "ip route delete "+route)
	}
	return s.follow(t, "Add the pod network")
}

// addToFabric returns a sed command that adds a setting to a fabric that is not empty.
func addToFabric(setting string) string { return "s|fabric: {|&" + setting + ", |" }

func (s *site) testPodNetwork(t *testing.T) {
	s.configurePodNetwork(t)
	before := "^" + regexp.QuoteMeta(s.sh(t, "nomad namespace list;"+s.networkState())) + "$"
	s.expect(t, "! CONSUL_HTTP_TOKEN= nomad-kubelet nomad-setup --apply", "set CONSUL_HTTP_TOKEN")
	for change, want := range map[string]string{
		addToFabric("burstCIDR: 10.244.0.0/17"):  "burstCIDR 10.244.0.0/17 and podSubnets.* overlap",
		addToFabric("hostCIDR: 172.29.0.0/16"):   "172.29.0.0/16 contains the address of machine",
		addToFabric("podSubnets: [10.1.0.0/16]"): "add a range that contains 10.244.1",
		"s|node: on-prem|node: none|":            "relay.node",
		"s|:8500|:1|":                            "check podNetwork.consulAddress",
		"/apiServer/d":                           "set podNetwork.apiServer",
	} {
		s.expect(t, "sed '"+change+"' values.yaml >bad.yaml; ! nomad-kubelet nomad-setup -f bad.yaml --apply >/dev/null",
			"^.*"+want+".*$")
	}
	s.expect(t, "nomad namespace list;"+s.networkState(), before)

	out := s.addPodNetwork(t)
	for _, want := range []string{"10.244.0.0/16", "on-nomad calls Service", "in-cluster calls Service"} {
		if !strings.Contains(out, want) {
			t.Errorf("the output lacks %q", want)
		}
	}
	s.expect(t, "nomad-kubelet nomad-setup", "Nothing to change")
	s.sh(t, `kubectl run dns --image=busybox:1.36 --restart=OnFailure --overrides='{"spec": {"nodeName": "nomad"}}' \
		--command -- nslookup kubernetes.default.svc.cluster.local`)
	s.expect(t, "kubectl logs dns", `(?s)169\.254\.20\.53.*10\.96\.0\.1\b`)
	s.sh(t, "kubectl delete pod dns")
	s.expect(t, "kubectl -n nomad-kubelet get configmap nomad-kubelet -o yaml; nomad node meta read",
		"(?s)networkPolicies: true.*netbridge_policies += ready")
	s.expect(t, `sed '`+addToFabric("nodeTokens: true")+`' values.yaml >tokens.yaml
		nomad-kubelet nomad-setup -f tokens.yaml; helm template chart.tgz -f tokens.yaml`,
		"(?s)nodeTokens: true.*Consul policy netbridge-client.*job netbridge.*/var/lib/netbridge/consul_token")
	s.sh(t, "netbridge fabric enroll nomad/unused") // uninstall must delete its token
}

// testExport shows that the controller can write to Consul with its current token.
func (s *site) testExport(t *testing.T) {
	s.sh(t, `kubectl expose deployment counter --port=80
		kubectl annotate service counter nomad-kubelet.io/consul-export=true`)
	s.expect(t, "consul catalog services", "counter--default")
}

// pushKubeProxy builds a replacement for the official image of kube-proxy, and returns its name.
func (s *site) pushKubeProxy(t *testing.T) string {
	files := withLibraries(t, map[string]string{
		"usr/local/bin/kube-proxy": s.root + "/" + *binDir + "/kube-proxy", "usr/sbin/nft": "nft",
	})
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(files)), nil }
	layer, err := tarball.LayerFromOpener(open, tarball.WithCompressedCaching)
	must(t, err)
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{
		OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"},
	})
	must(t, err)
	image, err = mutate.AppendLayers(image, layer)
	must(t, err)
	tag, err := name.NewTag(s.registry + "/kube-proxy:test")
	must(t, err)
	must(t, remote.Write(tag, image))
	return tag.String()
}

// removeNetwork removes the pod network from this machine, even after a failure.
func (s *site) removeNetwork(t *testing.T) {
	s.sh(t, `printf 'node: {kind: nomad}\nnomad: {disabled: true}\ncni: {configDir: /nonexistent}' |
		netbridge remove --config=/dev/stdin`)
}

var libraryLine = regexp.MustCompile(`(/\S+) \(0x`)

// withLibraries returns a tar archive with programs of this machine and their shared libraries.
func withLibraries(t *testing.T, programs map[string]string) []byte {
	t.Helper()
	// Without this file, nft prints the protocol TCP as 6, and kube-proxy does not recognize its own rules.
	files := map[string]string{"etc/protocols": "/etc/protocols"}
	for name, program := range programs {
		path, err := exec.LookPath(program)
		if err != nil {
			t.Fatal(err)
		}
		files[name] = path
		out, _ := exec.Command("ldd", path).Output() // fails for a static program
		for _, m := range libraryLine.FindAllSubmatch(out, -1) {
			files[string(m[1][1:])] = string(m[1])
		}
	}
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	for name, path := range files {
		data, err := os.ReadFile(path)
		if err == nil {
			err = w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(data))})
		}
		if err == nil {
			_, err = w.Write(data)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return buf.Bytes()
}
