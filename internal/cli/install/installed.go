package install

import (
	"context"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
)

// installed returns the configuration of the release in the namespace. With an error, it returns the default one.
func (k Kubectl) installed(ctx context.Context) (*config.Config, error) {
	c := &config.Config{}
	defer c.Complete()
	kube, _, err := k.Client()
	if err != nil {
		return c, err
	}
	file, err := kube.CoreV1().ConfigMaps(k.Namespace).Get(ctx, Name, metav1.GetOptions{})
	if err != nil {
		return c, err
	}
	return c, yaml.Unmarshal([]byte(file.Data["config.yaml"]), c) // not strictly: the installation may be newer
}

// useInstalled selects the release in the namespace, and returns its configuration. A development cluster has none.
func (k *Kubectl) useInstalled(ctx context.Context) *config.Config {
	c, _ := k.installed(ctx) // later requests have the same error, and report it
	k.site = c.Site
	return c
}

// useSite selects a release. It fails if the namespace has another one.
func (k *Kubectl) useSite(ctx context.Context, name site.Name) error {
	k.site = name
	c, err := k.installed(ctx)
	if found, err := exists(err); !found || c.Site == name {
		return err
	}
	return fmt.Errorf("namespace %s has %s, and a site cannot change: add -n %s",
		k.Namespace, c.Site.Release(), name.Object(Name))
}

// ownNodes selects the Nodes of the release.
func (k Kubectl) ownNodes() string { return virtualNodeLabel + "," + k.site.Selector() }
