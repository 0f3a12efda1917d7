package volumeaccess

import (
	"context"
	"errors"
	"fmt"

	authorizationv1 "k8s.io/api/authorization/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// ErrForbidden is the error for a missing permission.
var ErrForbidden = errors.New("forbidden")

// User is who has run the command, according to the API server.
type User struct {
	kube kubernetes.Interface
	spec certificatesv1.CertificateSigningRequestSpec
}

// Name returns the user's name.
func (u User) Name() string { return u.spec.Username }

// May returns nil if the user may apply a verb to a claim. An empty name or namespace means all. The permission
// is always "create", because many clusters have a role that may get and list all resources.
func (u User) May(ctx context.Context, verb volumeapi.Verb, claim types.NamespacedName) error {
	review := &authorizationv1.SubjectAccessReview{Spec: authorizationv1.SubjectAccessReviewSpec{
		User: u.spec.Username, UID: u.spec.UID, Groups: u.spec.Groups, Extra: map[string]authorizationv1.ExtraValue{},
		ResourceAttributes: &authorizationv1.ResourceAttributes{
			Verb: "create", Version: "v1", Resource: "persistentvolumeclaims", Subresource: string(verb),
			Namespace: claim.Namespace, Name: claim.Name,
		},
	}}
	for key, values := range u.spec.Extra {
		review.Spec.Extra[key] = authorizationv1.ExtraValue(values)
	}
	review, err := u.kube.AuthorizationV1().SubjectAccessReviews().Create(ctx, review, metav1.CreateOptions{})
	what := "claim " + claim.String()
	switch {
	case err != nil:
		return fmt.Errorf("check the permission: %w", err)
	case review.Status.Allowed:
		return nil
	case claim.Namespace == "":
		what = "the claims of all namespaces"
	case claim.Name == "":
		what = "the claims of namespace " + claim.Namespace
	}
	return fmt.Errorf("%w: user %q may not %[3]s %[4]s: that needs the verb create on persistentvolumeclaims/%[3]s, "+
		"as in the ClusterRole nomad-kubelet-volume-%[3]s", ErrForbidden, u.Name(), verb, what)
}
