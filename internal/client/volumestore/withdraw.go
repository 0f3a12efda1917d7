package volumestore

import (
	"context"
	"crypto/rand"
	"os"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/fsync"
)

// Withdraw is [Store.Delete] in two parts. When it returns, the volume is gone for good, and its name is free. erase
// then frees the space, which can take long. [Store.Leftovers] finds what it has not finished.
func (s Store) Withdraw(ctx context.Context, name string) (erase func() error, err error) {
	entry := deletedPrefix + name + "." + rand.Text()[:10]
	erase = func() error { return s.destroy(context.Background(), entry) }
	if checkName(name) != nil || s.Check() != nil || os.Rename(s.path(name), s.path(entry)) != nil {
		return erase, s.Delete(ctx, name) // it knows what to do for a missing volume, or on a full disk
	}
	s.dropLabel(name)
	return erase, fsync.Path(string(s))
}
