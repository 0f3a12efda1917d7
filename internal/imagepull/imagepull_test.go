package imagepull

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/inputs"
)

// A pull ends only if it stalls, however long it takes. The engine is a mock, because Docker has its own timeouts.
func TestSlowPull(t *testing.T) {
	const patience = 500 * time.Millisecond
	engine := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/images/create") {
			fmt.Fprint(w, `{"Id": "sha256:1"}`)
			return
		}
		for begun := time.Now(); time.Since(begun) < 3*patience; time.Sleep(patience / 50) {
			fmt.Fprintln(w, `{"status": "Downloading"}`)
			_ = http.NewResponseController(w).Flush()
			if r.FormValue("tag") == "stalls" {
				<-r.Context().Done()
				return
			}
		}
	}))
	defer engine.Close()
	docker, err := client.New(client.WithHost("tcp://"+engine.Listener.Addr().String()), client.WithAPIVersion("1.44"))
	if err != nil {
		t.Fatal(err)
	}
	p := Puller{Docker: docker, Patience: patience}
	get := func(name string) (string, error) {
		return p.Get(t.Context(), inputs.Image{Name: name, Policy: inputs.Always}, func(string, string) {})
	}
	if id, err := get("a:slow"); id != "sha256:1" || err != nil {
		t.Errorf("a slow pull: got %q, %v", id, err)
	}
	if _, err := get("localhost:0/pod:other"); !errors.Is(err, ErrInvalidName) {
		t.Errorf("the alias of another pod: got %v", err)
	}
	if _, err := get("a:stalls"); err == nil || !strings.Contains(err.Error(), "no progress") {
		t.Errorf("a stalled pull: got %v", err)
	}
}
