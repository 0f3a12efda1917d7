package install

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/platform"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// The Helm release exists, its Deployment was deleted, and the directory of the new release has no values.yaml.
func TestReleaseWithoutDeployment(t *testing.T) {
	c := emptyCluster(t, "0000aaaa", nil)
	c.kube = fake.NewClientset(&rbacv1.ClusterRoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: Name, Annotations: map[string]string{"meta.helm.sh/release-name": Name}},
		Subjects:   []rbacv1.Subject{{Namespace: Name}},
	})
	var p Plan
	o := SetupOptions{Values: filepath.Join(t.TempDir(), "values.yaml"), PodNomadAddress: "http://nomad.example.com:4646"}
	v, err := c.planValues(t.Context(), &p, o, &platform.Cluster{},
		func(tree valueTree) error { return Choices{}.shape(tree, o.Values, nil) })
	if err == nil {
		t.Errorf("the release gets a new file: pod network %t, nodePerClient %t, pool %q",
			v.podNetwork.On(), v.config.VirtualNodes[0].NodePerClient, v.config.VirtualNodes[0].NodePool)
	}
}

func TestSecondDocument(t *testing.T) {
	const text = "config:\n  cluster: aaaa0000\n  nomad: {address: 'http://nomad.example.com:4646'}\n" +
		"---\nconfig: {cluster: bbbb1111}\n"
	file := filepath.Join(t.TempDir(), "values.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	v, err := parseValues(file, []byte(text))
	if err == nil {
		err = Choices{}.check(v)
	}
	if !strings.Contains(fmt.Sprint(err), "document 2") {
		t.Errorf("got %v, but Helm 4 would install the second ID", err)
	}
}

func TestWrongTypeInValues(t *testing.T) {
	for _, text := range []string{"hostNetwork: 'yes'", "podNetwork: true"} {
		_, err := parseValues("values.yaml", []byte(text+"\nconfig: {nomad: {address: 'http://n:4646'}}\n"))
		if err == nil || strings.Contains(err.Error(), "unmarshal") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestNewValuesGiveVMsTap(t *testing.T) {
	text, err := firstValues(config.Nomad{Address: "http://nomad.example.com"}, platform.Values{}, "", "abcd1234")
	if err != nil {
		t.Fatal(err)
	}
	v, err := parseValues("values.yaml", append(text, "    runtimes: {own: {driver: qemu}}\n"...))
	if err != nil {
		t.Fatal(err)
	}
	for _, class := range []string{"nomad-vm", "own"} {
		if got := v.config.VirtualNodes[0].Runtimes[class].Config["network"]; got != "tap" {
			t.Errorf("%s has the network %v", class, got)
		}
	}
}
