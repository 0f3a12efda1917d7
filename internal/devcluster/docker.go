package devcluster

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// engine is a minimal client of Docker's API, so that the docker command is not required.
type engine struct {
	http *http.Client
	base string
}

func newEngine(host string) *engine {
	if path, ok := strings.CutPrefix(host, "unix://"); ok {
		return &engine{base: "http://docker", http: &http.Client{Transport: &http.Transport{
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				return (&net.Dialer{}).DialContext(ctx, "unix", path)
			},
		}}}
	}
	return &engine{base: strings.Replace(host, "tcp://", "http://", 1), http: &http.Client{}}
}

func (c *Cluster) engine() *engine { return newEngine(c.dockerHost) }

func (e *engine) do(ctx context.Context, method, path string, body io.Reader, out any) error {
	req, err := http.NewRequestWithContext(ctx, method, e.base+path, body)
	if err != nil {
		return err
	}
	resp, err := e.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	if resp.StatusCode >= 300 {
		return fmt.Errorf("docker: %s", strings.TrimSpace(string(data)))
	}
	if out == nil {
		return nil
	}
	return json.Unmarshal(data, out)
}

func (e *engine) ping(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	return e.do(ctx, http.MethodGet, "/_ping", nil, nil)
}

func (e *engine) hasImage(ctx context.Context, name string) bool {
	return e.do(ctx, http.MethodGet, "/images/"+name+"/json", nil, nil) == nil
}

func (e *engine) pull(ctx context.Context, name string) error {
	repo, tag := splitImage(name)
	q := url.Values{"fromImage": {repo}, "tag": {tag}}
	return e.create(ctx, q, nil)
}

// importImage creates an image from a tar archive, and applies the given Dockerfile instructions.
func (e *engine) importImage(ctx context.Context, name string, tar io.Reader, changes ...string) error {
	repo, tag := splitImage(name)
	q := url.Values{"fromSrc": {"-"}, "repo": {repo}, "tag": {tag}, "changes": changes}
	return e.create(ctx, q, tar)
}

func (e *engine) create(ctx context.Context, q url.Values, body io.Reader) error {
	return e.postImages(ctx, "/images/create?"+q.Encode(), body)
}

// load loads the images of an archive from `docker save`.
func (e *engine) load(ctx context.Context, tar io.Reader) error {
	return e.postImages(ctx, "/images/load?quiet=1", tar)
}

// postImages sends a request and reads the progress messages in the response. Docker reports errors in these messages.
func (e *engine) postImages(ctx context.Context, path string, body io.Reader) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, e.base+path, body)
	if err != nil {
		return err
	}
	resp, err := e.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	lines := json.NewDecoder(resp.Body)
	for {
		var line struct{ Error, Message string }
		if err := lines.Decode(&line); err == io.EOF {
			break
		} else if err != nil {
			return err
		}
		if line.Error != "" || resp.StatusCode >= 300 {
			return fmt.Errorf("docker: %s%s", line.Error, line.Message)
		}
	}
	return nil
}

// saveImages writes images in the format of `docker save`.
func (e *engine) saveImages(ctx context.Context, w io.Writer, names ...string) error {
	q := url.Values{"names": names}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, e.base+"/images/get?"+q.Encode(), nil)
	if err != nil {
		return err
	}
	resp, err := e.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("docker: save images %s: %s", strings.Join(names, ", "), resp.Status)
	}
	_, err = io.Copy(w, resp.Body)
	return err
}

func splitImage(name string) (repo, tag string) {
	i := strings.LastIndexByte(name, ':')
	if i < 0 || strings.Contains(name[i:], "/") {
		return name, "latest"
	}
	return name[:i], name[i+1:]
}

// container is an entry of Docker's list of containers.
type container struct {
	ID     string `json:"Id"`
	Names  []string
	Mounts []struct{ Source string }
	Labels map[string]string
}

func (e *engine) containers(ctx context.Context) ([]container, error) {
	var out []container
	return out, e.do(ctx, http.MethodGet, "/containers/json?all=1", nil, &out)
}

func (e *engine) remove(ctx context.Context, id string) error {
	return e.do(ctx, http.MethodDelete, "/containers/"+id+"?force=1&v=1", nil, nil)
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
	if err := c.Start(ctx, Docker); err != nil {
		return err
	}
	if exists(filepath.Join(c.nomadDir(), "client")) {
		return nil
	}
	// Nomad has never run in this cluster, so all containers are left over from an earlier cluster that was killed.
	return c.removeContainers(ctx)
}

// runtimeProgram is the file name of our wrapper around runc.
const runtimeProgram = "nomad-kubelet-runtime"

func (c *Cluster) dockerdCommand() (command, error) {
	run := filepath.Join(c.opts.shortDir(), "run")
	return c.dockerd(c.DockerConfigFile(),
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
	settings := fmt.Sprintf(`{"runtimes": {%q: {"path": %q}}}`, runtimespec.Runtime, podRuntime)
	if c.opts.NotInstalled {
		settings = "{}"
	}
	// Nomad creates the pods' networks, so Docker's bridge and firewall rules are not needed.
	args = append(args, "--bridge=none", "--iptables=false", "--ip6tables=false", "--config-file="+file)
	return command{path: path, args: args}, os.WriteFile(file, []byte(settings), 0o644)
}

// engines returns the Docker engines that the cluster has started.
func (c *Cluster) engines() []*engine {
	var all []*engine
	if c.dockerHost != "" {
		all = append(all, c.engine())
	}
	for _, m := range c.Machines() {
		all = append(all, newEngine(m.DockerHost()))
	}
	return all
}

// DockerConfigFile returns the file that the cluster's Docker reads instead of /etc/docker/daemon.json.
func (c *Cluster) DockerConfigFile() string { return filepath.Join(c.opts.Dir, "run", "docker.json") }
