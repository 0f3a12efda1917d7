package translate

import (
	"encoding/pem"
	"fmt"
	"strings"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits"
)

// trustBundle adds a file with each certificate of the selected ClusterTrustBundles, once.
func (b *builder) trustBundle(v *volume, p *corev1.ClusterTrustBundleProjection, mode int32) {
	selects, what, err := bundleSelector(p)
	if err != nil {
		b.reject(v.field+".projected.sources.clusterTrustBundle.labelSelector", "%v", err)
	}
	if err != nil || !b.roomForFiles(v, 1) {
		return
	}
	certificates := map[string]bool{}
	for _, bundle := range b.in.TrustBundles {
		if !selects(bundle) {
			continue
		}
		b.used.bundleBytes += len(bundle.Spec.TrustBundle)
		if err := limits.FileBytes.Check(b.used.bundleBytes); err != nil {
			b.addMissing("volume %s: %v", v.Name, err)
			return
		}
		for block, rest := pem.Decode([]byte(bundle.Spec.TrustBundle)); block != nil; block, rest = pem.Decode(rest) {
			certificates[string(pem.EncodeToMemory(block))] = true
		}
	}
	if len(certificates) == 0 && !isTrue(p.Optional) && !b.in.Offline {
		b.addMissing("ClusterTrustBundle %s not found", what)
	}
	b.addFile(v, p.Path, file{data: strings.Join(sortedKeys(certificates), ""), mode: mode})
}

func bundleSelector(
	p *corev1.ClusterTrustBundleProjection,
) (selects func(*certificatesv1.ClusterTrustBundle) bool, what string, err error) {
	if p.Name != nil {
		return func(b *certificatesv1.ClusterTrustBundle) bool { return b.Name == *p.Name }, fmt.Sprintf("%q", *p.Name), nil
	}
	signer := ptr.Deref(p.SignerName, "")
	selector, err := metav1.LabelSelectorAsSelector(p.LabelSelector) // nil selects nothing
	return func(b *certificatesv1.ClusterTrustBundle) bool {
		return b.Spec.SignerName == signer && selector.Matches(labels.Set(b.Labels))
	}, fmt.Sprintf("of signer %q that matches the labelSelector", signer), err
}
