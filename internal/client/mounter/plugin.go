package mounter

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
)

// Plugins is a directory like [podmount.Plugins].
type Plugins string

// probeTimeout is how long a healthy plugin may take to say so.
const probeTimeout = 10 * time.Second

// Healthy returns the sorted names of the drivers whose volumes the client can mount now.
func (d Plugins) Healthy(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	entries, _ := os.ReadDir(string(d)) // the first plugin creates it
	names := make([]string, len(entries))
	var probes sync.WaitGroup
	for i, e := range entries {
		probes.Go(func() {
			if e.Name() != podmount.NFSDriver && d.answers(ctx, e.Name()) {
				names[i] = e.Name()
			}
		})
	}
	if probes.Wait(); hasNFS() {
		names = append(names, podmount.NFSDriver)
	}
	slices.Sort(names)
	return slices.DeleteFunc(names, func(name string) bool { return name == "" })
}

func (d Plugins) answers(ctx context.Context, driver string) bool {
	conn, err := d.dial(driver)
	if err != nil {
		return false
	}
	defer conn.Close()
	identity := csi.NewIdentityClient(conn)
	if info, err := identity.GetPluginInfo(ctx, &csi.GetPluginInfoRequest{}); err != nil || info.GetName() != driver {
		return false
	}
	probe, err := identity.Probe(ctx, &csi.ProbeRequest{})
	return err == nil && (probe.GetReady() == nil || probe.GetReady().GetValue())
}

// dial returns a new connection. A lasting one would wait for its back-off after a restart of the plugin.
func (d Plugins) dial(driver string) (*grpc.ClientConn, error) {
	call := func(
		ctx context.Context, method string, in, out any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker,
		options ...grpc.CallOption,
	) error {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		if s := status.Convert(invoke(ctx, method, in, out, conn, options...)); s.Code() != codes.OK {
			return &pluginError{s.Code(), fmt.Sprintf("%s of %s: %s: %s", path.Base(method), driver, s.Code(), s.Message())}
		}
		return nil
	}
	return grpc.NewClient("unix://"+filepath.Join(string(d), driver, podmount.SocketName),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithUnaryInterceptor(call))
}

// pluginError is the error of a call.
type pluginError struct {
	code    codes.Code
	message string
}

func (e *pluginError) Error() string { return e.message }

func hasCode(err error, wanted ...codes.Code) bool {
	e, ok := errors.AsType[*pluginError](err)
	return ok && slices.Contains(wanted, e.code)
}

// inProgress reports whether the plugin may still be working on the volume.
func inProgress(err error) bool {
	return hasCode(err, codes.DeadlineExceeded, codes.Canceled, codes.Aborted)
}

func notFound(err error) bool { return hasCode(err, codes.NotFound) }

// redact removes the values of a volume's Secrets from the error of a call. It becomes an event, which can be in
// another namespace than they are.
func redact(err error, v *podmount.CSI) error {
	if e, ok := errors.AsType[*pluginError](err); ok {
		values := slices.AppendSeq(slices.Collect(maps.Values(v.StageSecret.Data)), maps.Values(v.PublishSecret.Data))
		slices.SortFunc(values, func(a, b string) int { return len(b) - len(a) })
		for _, value := range values {
			if value = strings.TrimSpace(value); value != "" {
				quoted := strconv.Quote(value)
				e.message = strings.NewReplacer(value, "***", quoted[1:len(quoted)-1], "***").Replace(e.message)
			}
		}
	}
	return err
}

// plugin is a connection to a node plugin.
type plugin struct {
	*grpc.ClientConn
	node csi.NodeClient
	can  map[csi.NodeServiceCapability_RPC_Type]bool
}

func (d Plugins) open(ctx context.Context, driver string) (*plugin, error) {
	conn, err := d.dial(driver)
	if err != nil {
		return nil, err
	}
	p := &plugin{conn, csi.NewNodeClient(conn), map[csi.NodeServiceCapability_RPC_Type]bool{}}
	answer, err := p.node.NodeGetCapabilities(ctx, &csi.NodeGetCapabilitiesRequest{})
	if err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("the node plugin does not answer, so check its Nomad job: %w", err)
	}
	for _, c := range answer.GetCapabilities() {
		p.can[c.GetRpc().GetType()] = true
	}
	return p, nil
}

func (p *plugin) stages() bool       { return p.can[csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME] }
func (p *plugin) appliesGroup() bool { return p.can[csi.NodeServiceCapability_RPC_VOLUME_MOUNT_GROUP] }

// capability is the same for readers and writers, because they share one staging mount.
func (p *plugin) capability(v *podmount.Volume) *csi.VolumeCapability {
	mode := csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER
	switch asked := corev1.PersistentVolumeAccessMode(v.CSI.AccessMode); {
	case asked == corev1.ReadWriteMany:
		mode = csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
	case asked == corev1.ReadOnlyMany:
		mode = csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
	case !p.can[csi.NodeServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER]:
	case asked == corev1.ReadWriteOncePod:
		mode = csi.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER
	default:
		mode = csi.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER
	}
	how := &csi.VolumeCapability_MountVolume{FsType: v.CSI.FSType, MountFlags: v.Options}
	if v.Group != nil && p.appliesGroup() {
		how.VolumeMountGroup = strconv.FormatInt(v.Group.ID, 10)
	}
	return &csi.VolumeCapability{
		AccessMode: &csi.VolumeCapability_AccessMode{Mode: mode}, AccessType: &csi.VolumeCapability_Mount{Mount: how},
	}
}

func (p *plugin) stage(ctx context.Context, v *podmount.Volume, staging string) error {
	_, err := p.node.NodeStageVolume(ctx, &csi.NodeStageVolumeRequest{
		VolumeId: v.CSI.Handle, StagingTargetPath: staging, VolumeCapability: p.capability(v),
		Secrets: v.CSI.StageSecret.Data, VolumeContext: v.CSI.Attributes,
	})
	return redact(err, v.CSI)
}

func (p *plugin) publish(ctx context.Context, v *podmount.Volume, staging, target string) error {
	attributes := map[string]string{}
	maps.Copy(attributes, v.CSI.Attributes)
	maps.Copy(attributes, v.CSI.PodInfo)
	_, err := p.node.NodePublishVolume(ctx, &csi.NodePublishVolumeRequest{
		VolumeId: v.CSI.Handle, StagingTargetPath: staging, TargetPath: target, VolumeCapability: p.capability(v),
		Readonly: v.ReadOnly, Secrets: v.CSI.PublishSecret.Data, VolumeContext: attributes,
	})
	return redact(err, v.CSI)
}

func (p *plugin) unpublish(ctx context.Context, handle, target string) error {
	_, err := p.node.NodeUnpublishVolume(ctx, &csi.NodeUnpublishVolumeRequest{VolumeId: handle, TargetPath: target})
	return err
}

func (p *plugin) unstage(ctx context.Context, handle, staging string) (err error) {
	if p.stages() {
		_, err = p.node.NodeUnstageVolume(ctx, &csi.NodeUnstageVolumeRequest{VolumeId: handle, StagingTargetPath: staging})
	}
	return err
}
