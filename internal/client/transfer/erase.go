package transfer

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/volumestore"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// erase deletes a volume if the order proves that its own claim is gone.
func (s *Server) erase(ctx context.Context, o volumeapi.Order) (r volumeapi.Result, _ error) {
	switch has, err := s.Store.Label(o.Volume); {
	case errors.Is(err, fs.ErrNotExist): // an earlier attempt may have left a part
	case err != nil:
		return r, err
	case errors.As(o.Proof.Check(has), &r.Refusal):
		return r, nil
	}
	return r, s.DeleteUnused(ctx, o.Volume)
}

// DeleteUnused deletes a volume unless a container or a VM has it. Leaders of earlier releases send no proof.
func (s *Server) DeleteUnused(ctx context.Context, volume string) error {
	if volume == "" || !validNames.MatchString(volume) {
		return volumestore.ErrName
	} else if err := s.Locks.CheckUnused(ctx, filepath.Join(string(s.Store), volume)); err != nil {
		return err
	}
	return s.Store.Delete(ctx, volume)
}
