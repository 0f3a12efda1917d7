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
			count := time.Since(begun)
			if r.FormValue("tag") == "repeats" {
				count = 1
			}
			fmt.Fprintln(w, `{"id": "a", "status": "Downloading", "progressDetail": {"current": 7}}`)
			fmt.Fprintf(w, `{"id": "b", "status": "Downloading", "progressDetail": {"current": %d}}`, count)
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
	for _, name := range []string{"a:stalls", "a:repeats"} {
		if _, err := get(name); !errors.Is(err, errStalled) {
			t.Errorf("%s: got %v", name, err)
		}
	}
	// Docker may still finish a stalled pull, so it stays in the record for one round.
	var stale map[string]bool
	for _, want := range []int{2, 0} {
		if stale, err = p.tidy(t.Context(), stale); err != nil {
			t.Fatal(err)
		}
		if r, err := p.read(t.Context()); err != nil || len(r.Pulls) != want {
			t.Errorf("got the record %+v and the error %v, want %d pulls", r, err, want)
		}
	}
}

func TestDigest(t *testing.T) {
	sum := "@sha256:" + strings.Repeat("a", 64)
	all := []string{"localhost:0/pod" + sum, "quay.io/web" + sum, "web" + sum}
	for name, want := range map[string]string{
		"docker.io/library/web:1": all[2], "web" + sum: all[2], "quay.io/web": all[1], "renamed": all[1], "": all[1],
		"localhost:0/pod:alias": all[1],
	} {
		if got := Digest(all, name); got != want {
			t.Errorf("%q: got %q, want %q", name, got, want)
		}
	}
	if got := Digest(all[:1], "web"); got != "" {
		t.Errorf("got %q for an image that has only an alias", got)
	}
}
