package devcontainer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devspec"
)

// credentials and tools are copied out of the container.
var (
	credentials = []string{devspec.Kubeconfig, devspec.ManagementToken}
	tools       = []string{"kubectl", "nomad"}
)

// plugin is the name under which kubectl finds this program.
const plugin = "kubectl-nomad"

// toolDir has the tools that the user lacks.
func (c *Cluster) toolDir() string { return filepath.Join(c.dir, "run", "bin") }

// accessFiles returns the paths of all files that [Cluster.provideAccess] can write.
func (c *Cluster) accessFiles() (paths []string) {
	for _, file := range credentials {
		paths = append(paths, c.path(file))
	}
	for _, name := range tools {
		paths = append(paths, filepath.Join(c.toolDir(), name))
	}
	return append(paths, filepath.Join(c.toolDir(), plugin))
}

// checkForeignFiles returns an error if a first start would replace a file of the user, and dev down delete it.
func (c *Cluster) checkForeignFiles() error {
	for _, path := range c.accessFiles() {
		if _, err := os.Lstat(path); err == nil && !Has(c.dir) {
			return fmt.Errorf("%s exists, and the cluster would replace it: move it away, or set another --dir", path)
		}
	}
	return nil
}

// rebuildKubeconfig takes only the certificates and the key from the container's kubeconfig. Other fields can make
// kubectl run a command, or read a file of the user.
func (c *Cluster) rebuildKubeconfig(inner []byte) ([]byte, error) {
	found, err := clientcmd.Load(inner)
	if err != nil {
		return nil, fmt.Errorf("read the container's kubeconfig: %w", err)
	}
	const name, user = "dev", "admin"
	cluster, admin := found.Clusters[name], found.AuthInfos[user]
	if cluster == nil || admin == nil {
		return nil, errors.New("the container's kubeconfig lacks the cluster or its administrator")
	}
	return clientcmd.Write(clientcmdapi.Config{
		Clusters: map[string]*clientcmdapi.Cluster{name: {
			Server:                   fmt.Sprint("https://127.0.0.1:", devspec.APIServerPort(c.note.PortBase)),
			CertificateAuthorityData: cluster.CertificateAuthorityData,
		}},
		AuthInfos: map[string]*clientcmdapi.AuthInfo{user: {
			ClientCertificateData: admin.ClientCertificateData, ClientKeyData: admin.ClientKeyData,
		}},
		Contexts:       map[string]*clientcmdapi.Context{name: {Cluster: name, AuthInfo: user}},
		CurrentContext: name,
	})
}

// provideAccess copies what [Cluster.Hints] needs out of the container.
func (c *Cluster) provideAccess(ctx context.Context) error {
	for _, file := range credentials {
		text, err := docker(ctx, "exec", c.name(), "cat", devspec.StateDir+"/"+file)
		content := []byte(text + "\n")
		if err == nil && file == devspec.Kubeconfig {
			content, err = c.rebuildKubeconfig(content)
		}
		if err != nil {
			return err
		}
		if err := errors.Join(remove(c.path(file)), os.WriteFile(c.path(file), content, 0o600)); err != nil {
			return err
		}
		if uid, err := strconv.Atoi(os.Getenv("SUDO_UID")); err == nil && os.Geteuid() == 0 {
			if err := os.Lchown(c.path(file), uid, -1); err != nil {
				return err
			}
		}
	}
	for _, name := range tools {
		if _, err := exec.LookPath(name); err == nil || runtime.GOOS != "linux" {
			continue
		}
		if err := os.MkdirAll(c.toolDir(), 0o755); err != nil {
			return err
		}
		if _, err := docker(ctx, "cp", c.name()+":/usr/local/bin/"+name, c.toolDir()); err != nil {
			return err
		}
	}
	if err := c.linkPlugin(); err != nil {
		return err
	}
	address := fmt.Sprint("127.0.0.1:", devspec.APIServerPort(c.note.PortBase))
	conn, err := (&net.Dialer{Timeout: 5 * time.Second}).DialContext(ctx, "tcp", address)
	if err != nil {
		return fmt.Errorf("the cluster runs, but its ports are on the machine of the Docker engine (%w): "+
			"run this command there, or forward the ports %d and %d", err,
			devspec.APIServerPort(c.note.PortBase), devspec.NomadPort(c.note.PortBase))
	}
	return conn.Close()
}

// linkPlugin makes kubectl nomad work, unless it does. On Windows, a link needs extra rights.
func (c *Cluster) linkPlugin() error {
	if _, err := exec.LookPath(plugin); err == nil || runtime.GOOS == "windows" {
		return nil
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	link := filepath.Join(c.toolDir(), plugin)
	return errors.Join(os.MkdirAll(c.toolDir(), 0o755), remove(link), os.Symlink(self, link))
}

// removeAccess removes the files of [Cluster.provideAccess].
func (c *Cluster) removeAccess() error {
	var errs []error
	for _, path := range c.accessFiles() {
		errs = append(errs, remove(path))
	}
	// The user may have other files in these directories.
	os.Remove(c.toolDir())
	os.Remove(filepath.Dir(c.toolDir()))
	return errors.Join(errs...)
}

// remove deletes a file, if it exists.
func remove(path string) error {
	if err := os.Remove(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// Hints returns shell commands with which a user can access the cluster. They leave DOCKER_HOST alone, because the
// other commands need the user's own Docker.
func (c *Cluster) Hints() string {
	var b strings.Builder
	fmt.Fprintf(&b, "export KUBECONFIG=%s\nexport NOMAD_ADDR=http://127.0.0.1:%d\nexport NOMAD_TOKEN=$(cat %s)\n",
		devspec.Quote(c.path(devspec.Kubeconfig)), devspec.NomadPort(c.note.PortBase),
		devspec.Quote(c.path(devspec.ManagementToken)))
	if exists(c.toolDir()) {
		fmt.Fprintf(&b, "export PATH=%s:$PATH\n", devspec.Quote(c.toolDir()))
	}
	if _, err := exec.LookPath("kubectl"); err != nil && !exists(filepath.Join(c.toolDir(), "kubectl")) {
		fmt.Fprintf(&b, "# Install kubectl, or use the one in the container: docker exec %s kubectl\n", c.name())
	}
	b.WriteString("kubectl get nodes,pods -o wide\nnomad job status\n")
	return b.String()
}
