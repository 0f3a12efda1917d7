package imagevolume

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/moby/go-archive/chrootarchive"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/selfchild"
)

// child applies the layers. A layer chooses how much memory it needs: by the window of its compression, and by its
// names. The limit has room for about a million files in a layer.
var child = selfchild.Child{Name: "nomad-kubelet-unpack", Func: runChild}

func init() { child.Main() }

// extent is the place of a layer in a file.
type extent struct{ Offset, Size int64 }

// applyLayers applies the layers in a file to a directory.
func applyLayers(ctx context.Context, dir string, file *os.File, layers []extent) error {
	list, _ := json.Marshal(layers) // the type always marshals
	err := child.Run(ctx, dir, file, bytes.NewReader(list), nil)
	if errors.Is(err, selfchild.ErrMemory) {
		return fmt.Errorf("a layer needs more than the limit of %d MiB of memory: "+
			"compress it with a smaller window, or put fewer files into one layer", selfchild.Memory>>20)
	}
	return err
}

func runChild(dir string, file *os.File) error {
	var layers []extent
	if err := json.NewDecoder(os.Stdin).Decode(&layers); err != nil {
		return err
	}
	return applyHere(dir, file, layers)
}

// applyHere is [applyLayers] in this process.
func applyHere(dir string, file io.ReaderAt, layers []extent) error {
	for _, e := range layers {
		// This changes the root of its thread, so no link in a layer leads outside.
		if _, err := chrootarchive.ApplyLayer(dir, io.NewSectionReader(file, e.Offset, e.Size)); err != nil {
			return err
		}
	}
	return nil
}
