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

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
)

// A pull ends only if it stalls, however long it takes. The engine is a mock, because Docker has its own timeouts.
func TestSlowPull(t *testing.T) {
	const patience = 500 * time.Millisecond
	root := t.TempDir()
	engine := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/images/json") {
			fmt.Fprint(w, "[]")
			return
		}
		if !strings.HasSuffix(r.URL.Path, "/images/create") {
			fmt.Fprintf(w, `{"Id": "sha256:1", "DockerRootDir": %q}`, root)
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
	// Docker may still finish the stalled pull, so it stays in the record for one round.
	var stale map[string]bool
	for _, want := range []int{1, 0} {
		if stale, err = p.tidy(t.Context(), stale); err != nil {
			t.Fatal(err)
		}
		if r, err := p.read(t.Context()); err != nil || len(r.Pulls) != want {
			t.Errorf("got the record %+v and the error %v, want %d pulls", r, err, want)
		}
	}
}
