package vm

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
)

// The LAN's card comes first only with a MAC in the annotations. An imported guest has set up no other card.
func TestCloneKeepsTheOrderOfCards(t *testing.T) {
	const mac = "00:50:56:00:00:07"
	m, _ := mustFind(t, fakeSession(stoppedVM(design{name: "erp", lan: "office", mac: mac})), "erp")
	set, _, err := cloneOf(m, "erp2", false)
	if err != nil {
		t.Fatal(err)
	}
	got := set.Spec.Template.Annotations[vmlan.MAC]
	if _, err := vmlan.ParseMAC(got); err != nil || got == mac {
		t.Errorf("the clone has the MAC %q, want one of its own", got)
	}
}

// A StatefulSet without the claims of the clone would start a VM with empty disks.
func TestCloneKeepsItsClaimsIfItMayExist(t *testing.T) {
	const interrupted, lost = -1, -2
	for name, c := range map[string]struct {
		resource string
		answer   int
		want     string
		deleted  bool
	}{
		"Ctrl-C at a claim":         {"persistentvolumeclaims", interrupted, "", false},
		"Ctrl-C at the StatefulSet": {"statefulsets", interrupted, "", false},
		"a lost answer":             {"statefulsets", lost, "the VM may exist", false},
		"a timeout of the server":   {"statefulsets", http.StatusGatewayTimeout, "the VM may exist", false},
		"a refused Secret":          {"secrets", http.StatusForbidden, "delete copy", false},
		"a refused StatefulSet":     {"statefulsets", http.StatusForbidden, "statefulsets", true},
	} {
		ctx, interrupt := context.WithCancel(t.Context())
		var deleted atomic.Bool
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body) // the client fails for half an object
			w.Header().Set("Content-Type", runtime.ContentTypeJSON)
			switch {
			case r.Method == http.MethodDelete:
				deleted.Store(true)
				return
			case !strings.HasSuffix(r.URL.Path, c.resource):
			case c.answer == interrupted:
				interrupt()
			case c.answer == lost:
				panic(http.ErrAbortHandler)
			default:
				w.WriteHeader(c.answer)
				return
			}
			_, _ = w.Write(body) // the client reports it
		}))
		s := fakeSession(stoppedVM(design{name: "erp"}))
		m, _ := mustFind(t, s, "erp")
		set, claims, cloneErr := cloneOf(m, "copy", true)
		s.kube = kubernetes.NewForConfigOrDie(&rest.Config{
			Host: server.URL, ContentConfig: rest.ContentConfig{ContentType: runtime.ContentTypeJSON},
		})
		_, _, err := s.createClone(ctx, set, &corev1.Secret{}, claims)
		if err = errors.Join(cloneErr, err); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got the error %v, want %q", name, err, c.want)
		}
		if deleted.Load() != c.deleted {
			t.Errorf("%s: the claims are deleted: %t", name, deleted.Load())
		}
		interrupt()
		server.Close()
	}
}
