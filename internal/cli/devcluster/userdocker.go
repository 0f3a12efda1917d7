package devcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/moby/moby/client"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/install"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

const defaultDockerHost = "unix:///var/run/docker.sock"

// dockerChange describes how the cluster has added its runtime to the configuration file of a user's Docker.
type dockerChange struct {
	File string `json:"file"`
	// Before is nil if the file did not exist.
	Before []byte `json:"before"`
	After  []byte `json:"after"`
}

// prepareUserDocker adds our runtime and the images of the examples to the Docker at [Options.DockerHost]. Its
// containers keep running.
func (c *Cluster) prepareUserDocker(ctx context.Context) error {
	e := engine(c.opts.DockerHost)
	registered, err := e.hasRuntime(ctx)
	if err != nil {
		return fmt.Errorf("cannot reach Docker at %s (%w): start it, or set --docker-host", c.opts.DockerHost, err)
	}
	if !registered {
		if err := c.step("existing Docker", func() (string, error) { return c.addRuntime(ctx) }); err != nil {
			return err
		}
	}
	added, err := c.prepareImages(ctx, e)
	return errors.Join(err, c.record(func(ch *changes) { ch.Images = append(ch.Images, added...) }))
}

func (c *Cluster) addRuntime(ctx context.Context) (file string, err error) {
	program, err := c.find(runtimeProgram)
	if err != nil {
		return "", err
	}
	pid, err := dockerdPID(c.opts.DockerHost)
	if err != nil {
		return "", err
	}
	file = dockerdConfig(pid)
	before, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	if c.changes.Docker == nil { // otherwise, the file may have the runtime from an interrupted start
		if err := c.record(func(ch *changes) { ch.Docker = &dockerChange{File: file, Before: before} }); err != nil {
			return "", err
		}
	}
	reload := c.setRuntime(ctx, file, program)
	after, err := os.ReadFile(file)
	return "runtime added to " + file, errors.Join(reload, err, c.record(func(ch *changes) { ch.Docker.After = after }))
}

// setRuntime registers our runtime in Docker's configuration file, or removes it if program is "". If Docker is
// running, setRuntime waits until Docker has read the file.
func (c *Cluster) setRuntime(ctx context.Context, file, program string) error {
	plan, err := install.DockerRuntime(file, program)
	if err != nil {
		return err
	}
	if err := plan.Run(io.Discard, true); err != nil {
		return err
	}
	e := engine(c.opts.DockerHost)
	if e.ping(ctx) != nil {
		return nil
	}
	pid, err := dockerdPID(c.opts.DockerHost)
	if err != nil {
		return err
	}
	if err := syscall.Kill(pid, syscall.SIGHUP); err != nil {
		return fmt.Errorf("reload Docker: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	return poll(ctx, 50*time.Millisecond, func(ctx context.Context) error {
		if registered, err := e.hasRuntime(ctx); err != nil || registered != (program != "") {
			return fmt.Errorf("docker has not reloaded %s: fix the error in Docker's log, or restart Docker", file)
		}
		return nil
	})
}

// restoreUserDocker undoes [Cluster.prepareUserDocker]. It keeps the changes that others have made since.
func (c *Cluster) restoreUserDocker(ctx context.Context) error {
	images := c.changes.Images
	if c.changes.AgentJob {
		images = append(engine(c.opts.DockerHost).aliases(ctx), images...)
	}
	for _, image := range images {
		// This fails if a container of the user needs the image, which must then stay.
		_ = engine(c.opts.DockerHost).removeImage(ctx, image, false)
	}
	change := c.changes.Docker
	if change == nil {
		return nil
	}
	now, _ := os.ReadFile(change.File) // setRuntime reports errors
	// Docker drops a runtime only if the file still has the key "runtimes". So restore the old content afterwards.
	if err := c.setRuntime(ctx, change.File, ""); err != nil {
		return err
	}
	c.printf("  removed the runtime from %s", change.File)
	switch {
	case !bytes.Equal(now, change.After):
		return nil
	case change.Before == nil:
		return os.RemoveAll(change.File)
	}
	return os.WriteFile(change.File, change.Before, 0o644)
}

// aliases returns the names that the agent has given to images. It returns none if Docker is down.
func (e engine) aliases(ctx context.Context) (names []string) {
	_ = e.use(func(docker *client.Client) error { // without Docker, nothing can be removed anyway
		images, err := docker.ImageList(ctx, client.ImageListOptions{})
		for _, image := range images.Items {
			names = append(names, image.RepoTags...)
		}
		return err
	})
	return slices.DeleteFunc(names, func(name string) bool {
		return !strings.HasPrefix(name, runtimespec.AliasRepository+":")
	})
}

func (e engine) hasRuntime(ctx context.Context) (ok bool, err error) {
	err = e.use(func(docker *client.Client) error {
		result, err := docker.Info(ctx, client.InfoOptions{})
		_, ok = result.Info.Runtimes[runtimespec.Runtime]
		return err
	})
	return ok, err
}

// dockerdPID returns the ID of the process that serves a Docker socket.
func dockerdPID(host string) (int, error) {
	pid := socketOwner(strings.TrimPrefix(host, "unix://"))
	if pid == 1 { // systemd has opened the socket for Docker
		// After an error, pid is 0, and the check below fails.
		data, _ := os.ReadFile("/var/run/docker.pid")
		pid, _ = strconv.Atoi(strings.TrimSpace(string(data)))
	}
	if name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)); string(name) != "dockerd\n" {
		return 0, fmt.Errorf("%s is not the socket of a dockerd on this machine: set --docker-host", host)
	}
	return pid, nil
}

// socketOwner returns the process that has opened a listening Unix socket, or 0.
func socketOwner(path string) (pid int) {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Net: "unix", Name: path})
	if err != nil {
		return 0
	}
	defer conn.Close()
	if raw, err := conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // pid stays 0 after an error
			if peer, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
				pid = int(peer.Pid)
			}
		})
	}
	return pid
}

// dockerdConfig returns the configuration file of a running dockerd.
func dockerdConfig(pid int) string {
	line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	for _, flag := range []string{"\x00--config-file=", "\x00--config-file\x00"} {
		if _, rest, ok := strings.Cut(string(line), flag); ok {
			file, _, _ := strings.Cut(rest, "\x00")
			return file
		}
	}
	return "/etc/docker/daemon.json"
}
