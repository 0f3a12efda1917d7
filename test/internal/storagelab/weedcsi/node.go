package weedcsi

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func (p *Plugin) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: p.Node}, nil
}

func (p *Plugin) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (
	*csi.NodeGetCapabilitiesResponse, error) {
	rpc := &csi.NodeServiceCapability_RPC{Type: csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME}
	return &csi.NodeGetCapabilitiesResponse{
		Capabilities: []*csi.NodeServiceCapability{{Type: &csi.NodeServiceCapability_Rpc{Rpc: rpc}}},
	}, nil
}

func checkRequest(capability *csi.VolumeCapability, attributes, secrets map[string]string) error {
	if capability.GetMount() == nil || capability.GetAccessMode().GetMode() == csi.VolumeCapability_AccessMode_UNKNOWN {
		return status.Error(codes.InvalidArgument, "the capability must have an access mode and the access type mount")
	}
	if attributes[AttributeLocked] != "" && secrets[SecretKey] != Password {
		return status.Error(codes.Unauthenticated, "wrong or missing password")
	}
	return nil
}

func (p *Plugin) NodeStageVolume(ctx context.Context, r *csi.NodeStageVolumeRequest) (
	*csi.NodeStageVolumeResponse, error) {
	if err := checkRequest(r.VolumeCapability, r.VolumeContext, r.Secrets); err != nil {
		return nil, err
	}
	path := filepath.Join(p.Root, r.StagingTargetPath)
	switch paths := p.mounts(r.VolumeId, staged); {
	case len(paths) > 0 && paths[0] != path:
		return nil, status.Errorf(codes.FailedPrecondition, "second staging path: the volume is staged at %s", paths[0])
	case len(paths) > 0 && MountProcess(p.Dir, r.VolumeId) != 0:
		return &csi.NodeStageVolumeResponse{}, nil
	}
	if err := p.Filer.CheckVolume(ctx, r.VolumeId); errors.Is(err, fs.ErrNotExist) {
		return nil, status.Errorf(codes.NotFound, "volume %s does not exist", r.VolumeId)
	} else if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	if err := errors.Join(p.stopMount(r.VolumeId, path), p.record(r.VolumeId, staged, path)); err != nil {
		return nil, err
	}
	return &csi.NodeStageVolumeResponse{}, p.startMount(ctx, r.VolumeId, path)
}

func (p *Plugin) NodeUnstageVolume(_ context.Context, r *csi.NodeUnstageVolumeRequest) (
	*csi.NodeUnstageVolumeResponse, error) {
	path := filepath.Join(p.Root, r.StagingTargetPath)
	if !slices.Contains(p.mounts(r.VolumeId, staged), path) {
		return &csi.NodeUnstageVolumeResponse{}, nil
	}
	if targets := p.mounts(r.VolumeId, published); len(targets) > 0 {
		return nil, status.Errorf(codes.FailedPrecondition, "the volume is still published at %s", targets[0])
	}
	return &csi.NodeUnstageVolumeResponse{}, p.stopMount(r.VolumeId, path)
}

func (p *Plugin) NodePublishVolume(_ context.Context, r *csi.NodePublishVolumeRequest) (
	*csi.NodePublishVolumeResponse, error) {
	if err := checkRequest(r.VolumeCapability, r.VolumeContext, r.Secrets); err != nil {
		return nil, err
	}
	source, target := filepath.Join(p.Root, r.StagingTargetPath), filepath.Join(p.Root, r.TargetPath)
	if !slices.Contains(p.mounts(r.VolumeId, staged), source) || MountProcess(p.Dir, r.VolumeId) == 0 {
		return nil, status.Errorf(codes.FailedPrecondition, "the volume has no working mount at %s", source)
	}
	if mounted(target) {
		return &csi.NodePublishVolumeResponse{}, nil
	}
	if err := os.Mkdir(target, 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	if err := p.record(r.VolumeId, published, target); err != nil {
		return nil, err
	}
	err := unix.Mount(filepath.Join(source, content), target, "", unix.MS_BIND, "")
	if err == nil && r.Readonly {
		err = unix.Mount("", target, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY|unix.MS_NOSUID|unix.MS_NODEV, "")
	}
	return &csi.NodePublishVolumeResponse{}, err
}

func (p *Plugin) NodeUnpublishVolume(_ context.Context, r *csi.NodeUnpublishVolumeRequest) (
	*csi.NodeUnpublishVolumeResponse, error) {
	target := filepath.Join(p.Root, r.TargetPath)
	if err := unmount(target); err != nil {
		return nil, err
	}
	if err := unix.Rmdir(target); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return &csi.NodeUnpublishVolumeResponse{}, nil
}

// pathList is a file in the directory of a volume, with one path on each line.
type pathList string

const staged, published pathList = "staged", "published"

// mounts returns the paths of a list that are still mounted.
func (p *Plugin) mounts(handle string, list pathList) []string {
	data, _ := os.ReadFile(filepath.Join(p.Dir, handle, string(list))) // missing for a new volume
	return slices.DeleteFunc(strings.Fields(string(data)), func(path string) bool { return !mounted(path) })
}

func (p *Plugin) record(handle string, list pathList, path string) error {
	file, paths := filepath.Join(p.Dir, handle, string(list)), append(p.mounts(handle, list), path)
	return errors.Join(os.MkdirAll(filepath.Dir(file), 0o700),
		os.WriteFile(file+".new", []byte(strings.Join(paths, "\n")), 0o600), os.Rename(file+".new", file))
}
