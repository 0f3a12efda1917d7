package nomadprovider

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

// A real leader registers a missing Node at once, so this test uses a fake API server.
func TestReadyRequiresTheNode(t *testing.T) {
	p := &Provider{}
	p.Kube, p.Nomad = fake.NewClientset(), nomadtest.Start(t, "").Client
	p.Config = &config.Config{VirtualNodes: []config.VirtualNode{{Name: "nomad"}}}
	if p.ready(t.Context()) == nil {
		t.Error("got ready without the Node")
	}
	p.sawOtherLeader.Store(true)
	if err := p.ready(t.Context()); err != nil {
		t.Errorf("standby replica: got %v, want ready", err)
	}
	p.leading.Store(true)
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "nomad"}}
	if _, err := p.Kube.CoreV1().Nodes().Create(t.Context(), node, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	if err := p.ready(t.Context()); err != nil {
		t.Errorf("with the Node: got %v, want ready", err)
	}
}
