package agents

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strconv"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// MakeSizedVolume is [Agents.MakeVolume] for a volume with an enforced size in bytes.
func (a *Agents) MakeSizedVolume(ctx context.Context, client, name string, size int64) error {
	return a.sized(ctx, http.MethodPut, client, name, size)
}

// GrowSizedVolume raises an enforced size. With pending, the space is reserved, but the volume's pods must end first.
func (a *Agents) GrowSizedVolume(ctx context.Context, client, name string, size int64) (pending bool, err error) {
	err = a.sized(ctx, http.MethodPatch, client, name, size)
	if e, ok := errors.AsType[*Error](err); ok && e.Status == http.StatusConflict {
		return true, nil
	}
	return false, err
}

// DeleteSizedVolume is [Agents.DeleteVolume], but fails with an agent that would leave the file system behind.
func (a *Agents) DeleteSizedVolume(ctx context.Context, client, name string) error {
	return a.sized(ctx, http.MethodDelete, client, name, 0)
}

func (a *Agents) sized(ctx context.Context, method, client, name string, size int64) error {
	q := url.Values{agentapi.VolumeParam: {name}, agentapi.SizeParam: {strconv.FormatInt(size, 10)}}
	err := a.discard(a.doIf(ctx, client, agentversion.SizedVolumes, method, agentapi.SizedPath, q, nil))
	if errors.Is(err, errOld) {
		return &Error{http.StatusNotFound, "its agent is too old for volumes with an enforced size: upgrade the client"}
	}
	return err
}
