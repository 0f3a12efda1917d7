package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"syscall"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/volumetar"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

func resultOf(s volumetar.Summary) volumeapi.Result {
	r := volumeapi.Result{Entries: s.Entries, Bytes: s.Bytes, Omitted: s.FirstOmitted}
	if s.Omitted > 1 {
		r.Omitted += fmt.Sprintf(" and %d more", s.Omitted-1)
	}
	return r
}

// open checks that a volume is mounted, and locks it.
func (s *Server) open(ctx context.Context, j *job) (dir string, release func(), err error) {
	if dir, err = s.Store.Open(ctx, j.Volume); errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("volume %s is missing: see volume list", j.Volume)
	}
	if err == nil {
		err = s.mark(j)
	}
	if err == nil {
		release, err = s.lock(ctx, j, dir)
	}
	return dir, release, err
}

func (s *Server) send(ctx context.Context, j *job) (r volumeapi.Result, err error) {
	dir, release, err := s.open(ctx, j)
	if err != nil {
		return r, err
	}
	defer release()
	if err := j.conn.Send(volumeapi.Message{Ready: true}); err != nil {
		return r, err
	}
	summary, err := s.pack(ctx, j, dir)
	if _, gone := s.Store.Size(j.Volume); errors.Is(gone, fs.ErrNotExist) {
		err = errors.New("the volume was deleted meanwhile")
	}
	return resultOf(summary), err
}

func (s *Server) receive(ctx context.Context, j *job) (r volumeapi.Result, err error) {
	release, err := s.makeWay(ctx, j)
	if err != nil {
		return r, err
	}
	defer release()
	staging, err := s.Store.Stage(ctx, j.Volume, j.Size)
	if err != nil {
		return r, err
	}
	defer s.tidy(staging.Discard)
	if err := cmp.Or(s.mark(j), j.conn.Send(volumeapi.Message{Ready: true})); err != nil {
		return r, err
	}
	o, fix := volumetar.Options{Trusted: !j.Import}, "raise the size of the claim"
	if j.Size == 0 {
		o.FreeBytes, o.FreeInodes, fix = j.Reserve.Bytes, j.Reserve.Inodes, "free some space, or use another client"
	}
	summary, err := volumetar.Unpack(ctx, archive{j.conn.Archive(), j}, staging.Dir, o)
	if errors.Is(err, syscall.ENOSPC) {
		return r, fmt.Errorf("%w: %s", err, fix)
	} else if err != nil {
		return r, err
	}
	return resultOf(summary), staging.Commit(ctx, j.Import)
}

// makeWay returns an error unless a job may take the name of its volume. An import gets the size of the old volume.
func (s *Server) makeWay(ctx context.Context, j *job) (release func(), err error) {
	size, err := s.Store.Size(j.Volume)
	switch {
	case !j.Import && errors.Is(err, fs.ErrNotExist):
		return func() {}, nil
	case !j.Import:
		return nil, cmp.Or(err, fmt.Errorf("it already has a volume %s: if that is a stale copy, delete it", j.Volume))
	}
	dir, release, noVolume := s.open(ctx, j)
	if noVolume != nil {
		return nil, noVolume
	}
	if j.Size = size; err == nil && !j.Overwrite {
		err = checkEmpty(dir)
	}
	if err != nil {
		release()
	}
	return release, err
}

func checkEmpty(path string) error {
	dir, err := safedir.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	return dir.Each(func(string) error {
		return errors.New("the claim is not empty: use a new claim, or add --overwrite to delete its files")
	})
}
