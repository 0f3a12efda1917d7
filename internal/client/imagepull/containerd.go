package imagepull

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/containerd/containerd/api/services/introspection/v1"
	"github.com/moby/moby/client"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// The types of containerd's plugins that keep unpacked layers, and downloads.
const (
	snapshotterPlugin = "io.containerd.snapshotter.v1"
	contentPlugin     = "io.containerd.content.v1"
)

// StoreDirs returns the directories in which containerd keeps Docker's images and writable layers. Docker's data-root
// has no effect on them. There are none with Docker's classic image store. It keeps an answer while the directories
// exist, because a full disk can make Docker hang.
func (p *Puller) StoreDirs(ctx context.Context) (dirs []string, _ error) {
	if known := p.storeDirs.Load(); known != nil && !slices.ContainsFunc(*known, missing) {
		return *known, nil
	}
	answer, err := p.Docker.Info(ctx, client.InfoOptions{})
	if err != nil {
		return nil, fmt.Errorf("ask Docker for its image store: %w", err)
	}
	// Before version 27, Docker does not name its containerd.
	info := answer.Info
	if info.Containerd != nil && slices.Contains(info.DriverStatus, [2]string{"driver-type", snapshotterPlugin}) {
		if dirs, err = pluginDirs(ctx, info.Containerd.Address, info.Driver); err != nil {
			return nil, fmt.Errorf("ask containerd at %s for its directories: %w", info.Containerd.Address, err)
		}
	}
	p.storeDirs.Store(&dirs)
	return dirs, nil
}

// pluginDirs returns the directories of containerd's content store and of one snapshotter.
func pluginDirs(ctx context.Context, socket, snapshotter string) (dirs []string, _ error) {
	conn, err := grpc.NewClient("unix://"+strings.TrimPrefix(socket, "unix://"),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	all, err := introspection.NewIntrospectionClient(conn).Plugins(ctx, &introspection.PluginsRequest{})
	for _, plugin := range all.GetPlugins() {
		used := plugin.Type == contentPlugin || plugin.Type == snapshotterPlugin && plugin.ID == snapshotter
		if dir := plugin.Exports["root"]; used && !missing(dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs, err
}

func missing(path string) bool {
	_, err := os.Stat(path)
	return err != nil
}
