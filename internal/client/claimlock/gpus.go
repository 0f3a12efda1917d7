package claimlock

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
)

// GPUDir is a directory with locks of GPUs. They are like those of claims, with the ID of a device for a directory.
type GPUDir Dir

// GPUs has the locks of a machine.
const GPUs GPUDir = "/run/nomad-kubelet/gpus"

// Acquire is [Dir.Acquire] for the GPUs of a container, which replace the holder's claims.
func (d GPUDir) Acquire(h Holder, ids []string) (release func(), err error) {
	return Dir(d).add(h.ofGPUs(ids), func(own, other lock) error {
		for _, c := range own.Claims {
			if own.Allocation != other.Allocation && slices.Contains(other.Claims, c) {
				return busyError(fmt.Sprintf("device %s is still in use by %s. This container starts after its end",
					c.Dir, other.nameFor(own.Holder)))
			}
		}
		return nil
	})
}

// Adopt is [Dir.Adopt] for the GPUs of a container.
func (d GPUDir) Adopt(h Holder, ids []string) error { return Dir(d).Adopt(h.ofGPUs(ids)) }

// HeldBy returns the IDs of the GPUs that the containers of an allocation have now.
func (d GPUDir) HeldBy(ctx context.Context, allocation string) (ids []string, err error) {
	guard, err := filelock.Exclusive(ctx, filepath.Join(string(d), "guard"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	defer guard.Close()
	err = Dir(d).each(func(l lock) error {
		for _, c := range l.Claims {
			if l.Allocation == allocation {
				ids = append(ids, c.Dir)
			}
		}
		return nil
	})
	return ids, err
}

func (h Holder) ofGPUs(ids []string) Holder {
	own := Holder{Allocation: h.Allocation, Log: h.Log, PID: h.PID, Bundle: h.Bundle}
	for _, id := range ids {
		own.Claims = append(own.Claims, Claim{Dir: id})
	}
	return own
}
