package devcluster

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/shipped"
)

// engine is the URL of a Docker engine.
type engine string

func (c *Cluster) engine() engine { return engine(c.dockerHost) }

// use calls f with a client of the engine. An empty URL is an error, and never means the machine's own Docker.
func (e engine) use(f func(*client.Client) error) error {
	docker, err := client.New(client.WithHost(string(e)))
	if err != nil {
		return err
	}
	defer docker.Close()
	return f(docker)
}

func (e engine) ping(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	return e.use(func(docker *client.Client) error {
		_, err := docker.Ping(ctx, client.PingOptions{})
		return err
	})
}

// imageLabels returns the labels of an image, and whether the image exists.
func (e engine) imageLabels(ctx context.Context, name string) (labels map[string]string, exists bool) {
	err := e.use(func(docker *client.Client) error {
		image, err := docker.ImageInspect(ctx, name)
		if image.Config != nil {
			labels = image.Config.Labels
		}
		return err
	})
	return labels, err == nil
}

// importImage creates an image from a tar archive, and applies the given Dockerfile instructions.
func (e engine) importImage(ctx context.Context, name string, tar io.Reader, changes ...string) error {
	return e.use(func(docker *client.Client) error {
		source := client.ImageImportSource{Source: tar, SourceName: "-"}
		return finish(docker.ImageImport(ctx, source, name, client.ImageImportOptions{Changes: changes}))
	})
}

// finish reads the progress messages in the response to a request. Docker reports errors in these messages.
func finish(progress io.ReadCloser, err error) error {
	if err != nil {
		return err
	}
	defer progress.Close()
	for messages := json.NewDecoder(progress); ; {
		var m jsonstream.Message
		switch err := messages.Decode(&m); {
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		case m.Error != nil:
			return fmt.Errorf("docker: %w", m.Error)
		}
	}
}

// saveImages writes images in the format of `docker save`.
func (e engine) saveImages(ctx context.Context, w io.Writer, names ...string) error {
	return e.use(func(docker *client.Client) error {
		archive, err := docker.ImageSave(ctx, names)
		if err != nil {
			return err
		}
		defer archive.Close()
		_, err = io.Copy(w, archive)
		return err
	})
}

func (e engine) removeImage(ctx context.Context, name string, force bool) error {
	return e.use(func(docker *client.Client) error {
		_, err := docker.ImageRemove(ctx, name, client.ImageRemoveOptions{Force: force, PruneChildren: true})
		return err
	})
}

func (c *Cluster) ownDockerHost() string {
	return "unix://" + filepath.Join(c.opts.shortDir(), "run", "docker.sock")
}

// startDocker starts a Docker engine that only this cluster uses. A shared engine would lack
// nomad-kubelet-runtime. Also, Nomad clients that share an engine remove each other's containers.
func (c *Cluster) startDocker(ctx context.Context) error {
	c.dockerHost = c.ownDockerHost()
	if err := c.save(); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Join(c.opts.shortDir(), "run"), 0o755); err != nil {
		return err
	}
	if err := c.startEngine(ctx); err != nil {
		return err
	}
	if exists(filepath.Join(c.nomadDir(), "client")) {
		return nil
	}
	// Nomad has never run in this cluster, so all containers are left over from an earlier cluster that was killed.
	return c.removeContainers(ctx)
}

// startEngine starts dockerd with its own containerd. By default, dockerd would use the machine's containerd, and share
// the images in it with the machine's Docker. A [Machine] cannot see that containerd.
func (c *Cluster) startEngine(ctx context.Context) error {
	if err := c.Start(ctx, DockerContainerd); err != nil {
		return err
	}
	return c.Start(ctx, Docker)
}

// DockerContainerdSocket returns the path of the socket of [DockerContainerd].
func (c *Cluster) DockerContainerdSocket() string {
	return filepath.Join(c.opts.shortDir(), "run", DockerContainerd+".sock")
}

// DockerContainerdRoot returns the directory in which [DockerContainerd] keeps its data, for an [Options.CacheDir].
func DockerContainerdRoot(cache string) string {
	return filepath.Join(cache, DockerContainerd)
}

func (c *Cluster) dockerContainerdCommand() (command, error) {
	path, err := c.find("containerd")
	if err != nil {
		return command{}, err
	}
	const config = "version = 2\ndisabled_plugins = ['io.containerd.grpc.v1.cri']\n"
	state := filepath.Join(c.opts.shortDir(), "run", DockerContainerd)
	return command{path: path, args: []string{
		"--config=" + state + ".toml", "--root=" + DockerContainerdRoot(c.opts.CacheDir), "--state=" + state,
		"--address=" + c.DockerContainerdSocket(),
	}}, os.WriteFile(state+".toml", []byte(config), 0o644)
}

func (c *Cluster) dockerContainerdReady(ctx context.Context) error {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", c.DockerContainerdSocket())
	if err != nil {
		return err
	}
	return conn.Close()
}

// runtimeProgram is the file name of our wrapper around runc.
const runtimeProgram = shipped.Runtime

func (c *Cluster) dockerdCommand() (command, error) {
	run := filepath.Join(c.opts.shortDir(), "run")
	return c.dockerd(c.DockerConfigFile(), "--containerd="+c.DockerContainerdSocket(),
		"--host="+c.ownDockerHost(), "--data-root="+filepath.Join(c.opts.CacheDir, "docker"),
		"--exec-root="+filepath.Join(run, "docker"), "--pidfile="+filepath.Join(run, "docker.pid"))
}

// dockerd writes the configuration file of a Docker engine, and returns its command.
func (c *Cluster) dockerd(file string, args ...string) (command, error) {
	path, err := c.find("dockerd")
	if err != nil {
		return command{}, fmt.Errorf("dockerd is not installed (package docker.io)")
	}
	podRuntime, err := c.find(runtimeProgram)
	if err != nil {
		return command{}, err
	}
	runtimes, err := c.dockerRuntimes(podRuntime)
	if err != nil {
		return command{}, err
	}
	settings, _ := json.Marshal(map[string]any{"runtimes": runtimes}) // it has only strings
	if c.opts.NotInstalled {
		settings = []byte("{}")
	}
	// Nomad creates the pods' networks, so Docker's bridge and firewall rules are not needed.
	args = append(args, "--bridge=none", "--iptables=false", "--ip6tables=false", "--config-file="+file)
	return command{path: path, args: args}, os.WriteFile(file, settings, 0o644)
}

// engines returns the Docker engines that the cluster has started.
func (c *Cluster) engines() []engine {
	var all []engine
	if c.dockerHost != "" {
		all = append(all, c.engine())
	}
	for _, m := range c.Machines() {
		all = append(all, engine(m.DockerHost()))
	}
	return all
}

// DockerConfigFile returns the file that the cluster's Docker reads instead of /etc/docker/daemon.json.
func (c *Cluster) DockerConfigFile() string { return filepath.Join(c.opts.Dir, "run", "docker.json") }
