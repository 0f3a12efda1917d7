package install

import (
	"context"
	"reflect"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

// planRole gives the role of an existing account the rules of this release. The token stays valid.
func (n *network) planRole(ctx context.Context, p *Plan, a serviceAccount) error {
	var want rbacv1.ClusterRole
	if err := yaml.Unmarshal([]byte(a.objects), &want); err != nil || want.Name == "" {
		return err
	}
	roles := n.kube.RbacV1().ClusterRoles()
	have, err := roles.Get(ctx, want.Name, metav1.GetOptions{})
	found, err := exists(err)
	if err != nil || found && reflect.DeepEqual(have.Rules, want.Rules) {
		return err
	}
	p.add("update the ClusterRole "+want.Name, a.rights, func() error {
		if !found {
			return errorOf(roles.Create(ctx, &want, metav1.CreateOptions{}))
		}
		have.Rules = want.Rules
		return errorOf(roles.Update(ctx, have, metav1.UpdateOptions{}))
	})
	return nil
}
