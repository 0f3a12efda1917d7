// Package site tells the Helm releases of one Kubernetes cluster apart (docs/scale/several-nomads.md). The names must
// match templates/manifests.yaml in deploy/kubernetes.
package site

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Name is the setting site. One release can have the empty name. Its objects have no suffix and no label.
type Name string

// Label has the site of a Node, a PersistentVolume or a labelled namespace.
const Label = "nomad-kubelet.io/site"

// valid leaves room for the name in the ID of a cluster.
var valid = regexp.MustCompile(`^([a-z][a-z0-9]{0,11})?$`)

// Validate checks the form of a name.
func (n Name) Validate() error {
	if !valid.MatchString(string(n)) {
		return fmt.Errorf("%q must be 1 to 12 characters of a-z and 0-9, and begin with a letter", n)
	}
	if slices.Contains([]Name{"approver", "burst", "monitoring", "nomad", "webhook"}, n) {
		return fmt.Errorf("%q would repeat a name of the release without a site: choose another one", n)
	}
	return nil
}

// Object returns the name of the site's own copy of an object.
func (n Name) Object(name string) string { return strings.TrimSuffix(name+"-"+string(n), "-") }

// Cluster returns the default ID of the cluster. It keeps the jobs of two releases apart, even on the same Nomad.
func (n Name) Cluster(id string) string { return id + string(n) }

const provisioner = "host-volume.nomad-kubelet.io"

// Provisioner returns the provisioner of the site's StorageClasses. The volumes of all sites have the same driver.
func (n Name) Provisioner() string { return strings.TrimPrefix(string(n)+"."+provisioner, ".") }

// OfProvisioner is the reverse of [Name.Provisioner].
func OfProvisioner(name string) (n Name, ok bool) {
	if before, ok := strings.CutSuffix(name, "."+provisioner); ok {
		return Name(before), true
	}
	return "", name == provisioner
}

// Of returns the site of an object with these labels.
func Of(labels map[string]string) Name { return Name(labels[Label]) }

// Labels returns the labels that the site's objects need.
func (n Name) Labels() map[string]string {
	if n == "" {
		return nil
	}
	return map[string]string{Label: string(n)}
}

// Selector selects the site's objects.
func (n Name) Selector() string {
	if n == "" {
		return "!" + Label
	}
	return Label + "=" + string(n)
}

// Release names the release in a message.
func (n Name) Release() string {
	if n == "" {
		return "the release without a site"
	}
	return "the release of site " + string(n)
}
