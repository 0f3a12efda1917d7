package imagepull

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
)

const (
	appTag    = "example.com/app:1"
	appDigest = "example.com/app@sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
)

// pullerOfApp has a fake Docker that can pull one image. As in Docker's ImageDelete, the last tag of a repository takes
// the digests with it.
func pullerOfApp(t *testing.T) *Puller {
	root := t.TempDir()
	var mu sync.Mutex
	var tags, digests []string
	engine := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		var answer any = map[string]any{"Id": "sha256:1", "RepoTags": tags, "RepoDigests": digests, "DockerRootDir": root}
		switch name, image := strings.CutPrefix(r.URL.Path, "/v1.44/images/"); {
		case !image:
		case name == "json":
			answer = []any{answer}[:len(digests)]
		case name == "create":
			if digests = []string{appDigest}; r.FormValue("tag") == "1" {
				tags = []string{appTag}
			}
		case !slices.Contains(slices.Concat(tags, digests), strings.TrimSuffix(name, "/json")):
			w.WriteHeader(http.StatusNotFound)
		case r.Method == http.MethodDelete:
			tags, digests, answer = nil, nil, []any{}
		}
		_ = json.NewEncoder(w).Encode(answer) // fails if the client has disconnected
	}))
	t.Cleanup(engine.Close)
	docker, err := client.New(client.WithHost("tcp://"+engine.Listener.Addr().String()), client.WithAPIVersion("1.44"))
	if err != nil {
		t.Fatal(err)
	}
	return &Puller{Docker: docker}
}

// The queue of pre-pulls compares names, so it removes the tag in both orders.
func TestRemoveNameKeepsImageThatPodGotByDigest(t *testing.T) {
	for name, podFirst := range map[string]bool{"pod first": true, "pre-pull first": false} {
		t.Run(name, func(t *testing.T) {
			p := pullerOfApp(t)
			first := func() error { return p.PullAhead(t.Context(), appTag) }
			second := func() error {
				_, err := p.Get(t.Context(), inputs.Image{Name: appDigest}, func(string, string) {})
				return err
			}
			if podFirst {
				first, second = second, first
			}
			if err := errors.Join(first(), second(), p.RemoveName(t.Context(), appTag)); err != nil {
				t.Fatal(err)
			}
			if id, err := p.Local(t.Context(), appDigest); id == "" {
				t.Errorf("the pod's image is gone (error: %v)", err)
			}
		})
	}
}
