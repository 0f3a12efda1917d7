//go:build !race

package vmimage

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskunpack"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/powercut"
)

// The reserve of the disk and the end of the request stop each step, and leave nothing.
func TestStepsAreInterrupted(t *testing.T) {
	v, full := newVendor(t), errors.New("full")
	u := v.publish("to vmdk; wrap gzip")
	for _, step := range []string{reasonUnpacking, reasonConverting} {
		for _, want := range []error{full, context.Canceled} {
			ctx, cancel := context.WithCancel(t.Context())
			var space error
			v.CheckSpace = func(string) error { return space }
			_, err := v.For(diskunpack.Request{Events: func(reason, _ string) {
				if reason == step && want == full {
					space = full
				} else if reason == step {
					cancel()
				}
			}}).Fetch(ctx, u)
			cancel()
			v.wantError(step, want.Error(), err)
		}
	}
}

// No step but the last leaves an image or a record, and that image outlasts a power cut.
func TestConversionAndPowerCut(t *testing.T) {
	v := newVendor(t)
	dir, cut := powercut.Disk(t)
	c, err := Open(dir, v.check)
	if err != nil {
		t.Fatal(err)
	}
	c.setDisk(t, 1<<40, 0)
	v.Cache = c
	u := v.publish("to vmdk; wrap gzip")
	f, err := c.For(diskunpack.Request{Events: func(reason, _ string) {
		if stored := append(c.files(t, images), c.files(t, names)...); len(stored) > 0 {
			t.Errorf("%s: got the files %q", reason, stored)
		}
	}}).Fetch(t.Context(), u)
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
	cut()
	for _, name := range c.files(t, partial) { // as cleanUp does after a minute
		os.Remove(fmt.Sprint(dir, "/", partial, "/", name))
	}
	f, err = os.Open(f.Name())
	v.wantDisk("after the power cut", "qcow2", f, err)
}

// A namespace that waits for its turn holds up no other, not even for the same image.
func TestShareOfUnpackers(t *testing.T) {
	v := newVendor(t)
	u := v.publish("gzip <raw >out")
	release, _ := unpackers.TryAcquire("busy", 1)
	defer release()
	waited := make(chan error, 1)
	go func() {
		f, err := v.Fetch(tenant.With(t.Context(), "busy"), u)
		waited <- errors.Join(err, f.Close())
	}()
	for len(v.files(t, partial)) == 0 && len(waited) == 0 {
		time.Sleep(time.Millisecond)
	}
	other, cancel := context.WithTimeout(tenant.With(t.Context(), "other"), time.Minute)
	defer cancel()
	f, err := v.Fetch(other, u)
	if err := errors.Join(err, f.Close()); err != nil || len(waited) > 0 {
		t.Errorf("got %v, and %d results of the namespace that must wait", err, len(waited))
	}
	release()
	if err := <-waited; err != nil {
		t.Error(err)
	}
}
