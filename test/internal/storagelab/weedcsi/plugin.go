// Package weedcsi is a CSI driver for tests, which mounts directories of SeaweedFS with weed mount. It refuses calls
// that the specification forbids, so that it finds the faults of its caller.
package weedcsi

import (
	"context"
	"log"
	"net"
	"os"
	"path"
	"path/filepath"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
)

const (
	// Name is the name of the driver.
	Name = "weed.test.nomad-kubelet.io"
	// AttributeLocked marks a volume that needs a secret, in which SecretKey has the value Password.
	AttributeLocked     = "locked"
	SecretKey, Password = "password", "open-sesame-4711"
)

// Plugin is the driver on one node.
type Plugin struct {
	csi.UnimplementedIdentityServer
	csi.UnimplementedControllerServer
	csi.UnimplementedNodeServer
	registration.UnimplementedRegistrationServer

	Filer Filer
	// Weed is the path of the program.
	Weed string
	Node string
	// Dir has a directory for each volume. The mounts outlive the plugin, so all its state is there.
	Dir string
	// Root is put before the staging and target paths of requests.
	Root string
	// Log gets a line for each call about a volume: the method, the handle, and "ok" or the error.
	Log *log.Logger

	busy sync.Map // has a *sync.Mutex for each handle
}

// Serve serves CSI on a Unix socket. In a kubelet's directory plugins_registry, that also registers the driver.
func (p *Plugin) Serve(socket string) error {
	if err := os.MkdirAll(filepath.Dir(socket), 0o700); err != nil {
		return err
	}
	_ = os.Remove(socket) // of an earlier run
	listener, err := net.Listen("unix", socket)
	if err != nil {
		return err
	}
	s := grpc.NewServer(grpc.UnaryInterceptor(p.oneAtATime))
	csi.RegisterIdentityServer(s, p)
	csi.RegisterControllerServer(s, p)
	csi.RegisterNodeServer(s, p)
	registration.RegisterRegistrationServer(s, p)
	return s.Serve(listener)
}

// oneAtATime serializes and logs the calls for each volume.
func (p *Plugin) oneAtATime(
	ctx context.Context, request any, info *grpc.UnaryServerInfo, call grpc.UnaryHandler,
) (any, error) {
	r, ok := request.(interface{ GetVolumeId() string })
	if !ok {
		return call(ctx, request)
	}
	handle := r.GetVolumeId()
	if !filepath.IsLocal(handle) {
		return nil, status.Errorf(codes.InvalidArgument, "invalid volume ID %q", handle)
	}
	lock, _ := p.busy.LoadOrStore(handle, new(sync.Mutex))
	lock.(*sync.Mutex).Lock()
	defer lock.(*sync.Mutex).Unlock()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	response, err := call(ctx, request)
	result := "ok"
	if err != nil {
		result = err.Error()
	}
	p.Log.Println(path.Base(info.FullMethod), handle, result)
	return response, err
}

func (p *Plugin) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{Type: registration.CSIPlugin, Name: Name, SupportedVersions: []string{"1.0.0"}}, nil
}

func (p *Plugin) NotifyRegistrationStatus(_ context.Context, s *registration.RegistrationStatus) (
	*registration.RegistrationStatusResponse, error) {
	p.Log.Println("registered with the kubelet:", s.PluginRegistered, s.Error)
	return &registration.RegistrationStatusResponse{}, nil
}

func (p *Plugin) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: Name, VendorVersion: "1"}, nil
}

func (p *Plugin) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}

func (p *Plugin) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (
	*csi.GetPluginCapabilitiesResponse, error) {
	service := &csi.PluginCapability_Service{Type: csi.PluginCapability_Service_CONTROLLER_SERVICE}
	return &csi.GetPluginCapabilitiesResponse{
		Capabilities: []*csi.PluginCapability{{Type: &csi.PluginCapability_Service_{Service: service}}},
	}, nil
}
