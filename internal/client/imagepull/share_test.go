package imagepull

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
)

func TestShareOfPulls(t *testing.T) {
	root := t.TempDir()
	var pulled atomic.Int32
	engine := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case strings.HasSuffix(r.URL.Path, "/images/json"):
			fmt.Fprint(w, "[]")
		case strings.HasSuffix(r.URL.Path, "/images/create"):
			pulled.Add(1)
		default:
			fmt.Fprintf(w, `{"Id": "sha256:1", "DockerRootDir": %q}`, root)
		}
	}))
	defer engine.Close()
	docker, err := client.New(client.WithHost("tcp://"+engine.Listener.Addr().String()), client.WithAPIVersion("1.44"))
	if err != nil {
		t.Fatal(err)
	}
	p := Puller{Docker: docker}
	get := func(ctx context.Context, namespace string, policy inputs.Policy) error {
		_, err := p.Get(tenant.With(ctx, namespace), inputs.Image{Name: "app", Policy: policy}, func(string, string) {})
		return err
	}
	release, _ := pulls.TryAcquire("busy", namespacePulls)
	defer release()
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if err := get(ctx, "busy", inputs.Always); err == nil || pulled.Load() != 0 {
		t.Errorf("a pull above the share: %v", err)
	}
	if err := errors.Join(get(t.Context(), "other", inputs.Always), get(t.Context(), "busy", "")); err != nil {
		t.Errorf("another namespace, or an image that is present: %v", err)
	}
}
