package imagepull

import (
	"context"
	"testing"

	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/powercut"
)

type noImages struct{ client.APIClient }

func (noImages) ImageList(context.Context, client.ImageListOptions) (client.ImageListResult, error) {
	return client.ImageListResult{}, nil
}

// Without the record, every pod could use the private images.
func TestRecordOutlastsPowerCut(t *testing.T) {
	dir, cut := powercut.Disk(t)
	p := &Puller{Docker: noImages{}}
	p.dataRoot.Store(&dir)
	if err := p.update(t.Context(), func(r *record, _ localImages) { r.Salt = "salt" }); err != nil {
		t.Fatal(err)
	}
	cut()
	if r, err := p.read(t.Context()); err != nil || r.Salt != "salt" {
		t.Errorf("got %+v (error: %v)", r, err)
	}
}
