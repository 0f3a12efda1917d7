package doctor

import (
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestCredentials(t *testing.T) {
	kubelet := httptest.NewTLSServer(http.NotFoundHandler())
	defer kubelet.Close()
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{
		Name: "nomad", Labels: map[string]string{translate.Domain + "/provided-by": "nomad"},
	}}
	node.Status.Addresses = []corev1.NodeAddress{{Address: "127.0.0.1"}}
	node.Status.DaemonEndpoints.KubeletEndpoint.Port = int32(kubelet.Listener.Addr().(*net.TCPAddr).Port)
	responses := healthyNomad()
	responses["/v1/acl/token/self"] = object{"Type": "management", "ExpirationTime": time.Now().Add(3 * time.Minute)}
	d := &Doctor{Config: testConfig(nil), Kube: fake.NewClientset(node), Nomad: fakeNomad(t, responses)}
	d.Config.Kubelet.ServerTLSBootstrap = true
	r := d.Run(t.Context())
	expect(t, r, "Nomad token", report.Warn, "expires in ")
	expect(t, r, "kubelet certificate of nomad", report.OK, kubelet.Certificate().NotAfter.UTC().Format(time.RFC3339))
}
