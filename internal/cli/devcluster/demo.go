package devcluster

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"
)

// Demo installs the missing packages, starts the cluster, and calls [Cluster.ShowExamples].
func Demo(ctx context.Context, opts Options, examples string) (*Cluster, error) {
	opts.VMImage, opts.Burst = true, opts.PodNetwork
	if err := Prerequisites(ctx, opts, true, opts.Out); err != nil {
		return nil, err
	}
	fmt.Fprintln(opts.Out, "Starting Kubernetes and Nomad")
	c, err := Up(ctx, opts)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(c.provide(ctx, "kubectl"), c.provide(ctx, "nomad"), c.ShareWithSudoUser()); err != nil {
		return nil, err
	}
	return c, c.ShowExamples(ctx, examples)
}

// ShowExamples applies examples/hello and examples/vm, waits until they run, and shows them in Kubernetes and Nomad.
func (c *Cluster) ShowExamples(ctx context.Context, examples string) error {
	// The demo VM exists only for x86-64. Without [Options.VMImage], other machines show the rest.
	vm := c.opts.VMImage || runtime.GOARCH == "amd64"
	if vm && !c.opts.VMImage {
		if err := c.installVMImage(ctx); err != nil {
			return err
		}
	}
	apply, pods := []string{"kubectl", "apply", "-f", filepath.Join(examples, "hello")}, []string{"deploy/hello"}
	if vm {
		apply, pods = append(apply, "-f", filepath.Join(examples, "vm")), append(pods, "hello-vm")
	}
	for _, args := range [][]string{
		apply,
		{"kubectl", "rollout", "status", "deployment/hello", "--timeout=120s"},
		{"kubectl", "wait", "--for=condition=complete", "job/hello-once", "--timeout=120s"},
		{"kubectl", "wait", "--for=jsonpath={.status.phase}=Running", "pod/hello-vm", "--timeout=120s"},
		{"kubectl", "get", "nodes,pods,services", "-o", "wide"},
		{"nomad", "job", "status"},
		{"kubectl", "logs", "--selector=app=hello", "--prefix", "--tail=3"},
		{"kubectl", "logs", "job/hello-once"},
	} {
		if !vm && slices.Contains(args, "pod/hello-vm") {
			continue
		}
		if err := c.show(ctx, args...); err != nil {
			_ = c.show(context.WithoutCancel(ctx), "kubectl", "describe", "pods")
			return err
		}
	}
	if vm {
		if err := c.showConsole(ctx); err != nil {
			return err
		}
	}
	if c.services {
		if err := c.showServices(ctx, pods); err != nil {
			return err
		}
	}
	if c.opts.Sandbox {
		if err := c.showSandbox(ctx, examples); err != nil {
			return err
		}
	}
	if c.opts.PodNetwork {
		return c.showPodNetwork(ctx, examples)
	}
	return nil
}

// showServices calls the Service hello from a container and from the VM.
func (c *Cluster) showServices(ctx context.Context, pods []string) error {
	ctx, cancel := context.WithTimeout(ctx, c.opts.Timeout)
	defer cancel()
	for _, pod := range pods {
		// kube-proxy and the guest agent can lag behind the pods.
		err := poll(ctx, 2*time.Second, func(ctx context.Context) error {
			return c.show(ctx, "kubectl", "exec", pod, "--", "wget", "-qO-", "http://hello")
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// showPodNetwork applies examples/pod-network. A pod on the regular node and a pod on Nomad
// then call each other by the names of their Services.
func (c *Cluster) showPodNetwork(ctx context.Context, examples string) error {
	for _, args := range [][]string{
		{"kubectl", "apply", "-f", filepath.Join(examples, "pod-network")},
		{"kubectl", "rollout", "status", "deployment/in-cluster", "--timeout=120s"},
		{"kubectl", "rollout", "status", "deployment/on-nomad", "--timeout=120s"},
		{"kubectl", "get", "pods", "-o", "wide", "--selector=app in (in-cluster, on-nomad)"},
		{"kubectl", "exec", "deploy/in-cluster", "--", "sh", "/scripts/call", "on-nomad"},
		{"kubectl", "exec", "deploy/on-nomad", "--", "sh", "/scripts/call", "in-cluster"},
		{"kubectl", "exec", "deploy/on-nomad", "--", "nslookup", "kubernetes.default.svc.cluster.local"},
		{"netbridge", "status", "--socket", c.netbridgeSocket(Netbridge)},
	} {
		if err := c.show(ctx, args...); err != nil {
			_ = c.show(context.WithoutCancel(ctx), "kubectl", "describe", "pods",
				"--selector=app in (in-cluster, on-nomad)")
			return err
		}
	}
	return nil
}

// show prints a command as a user would type it, and runs it.
func (c *Cluster) show(ctx context.Context, args ...string) error {
	path, err := c.find(args[0])
	if err != nil {
		return err
	}
	c.printf("\n$ %s", strings.Join(args, " "))
	cmd := exec.CommandContext(ctx, path, args[1:]...)
	cmd.Env = c.UserEnv()
	cmd.Stdout, cmd.Stderr = c.opts.Out, c.opts.Out
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s: %w", strings.Join(args, " "), err)
	}
	return nil
}

// showConsole waits until the VM has booted, and prints its greeting from `kubectl logs`. The pod is Running as soon as
// qemu starts, but the boot takes a few more seconds.
func (c *Cluster) showConsole(ctx context.Context) error {
	path, err := c.find("kubectl")
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	line := ""
	err = poll(ctx, time.Second, func(ctx context.Context) error {
		cmd := exec.CommandContext(ctx, path, "--kubeconfig="+c.KubeconfigFile(), "logs", "hello-vm")
		cmd.Env = os.Environ()
		out, err := cmd.CombinedOutput()
		if err != nil {
			return fmt.Errorf("kubectl logs hello-vm: %w: %s", err, out)
		}
		start := strings.Index(string(out), "demo-vm is up")
		if start < 0 {
			return fmt.Errorf("the VM has not booted yet:\n%s", out)
		}
		line, _, _ = strings.Cut(string(out)[start:], "\n")
		return nil
	})
	if err != nil {
		return err
	}
	c.printf("\n$ kubectl logs hello-vm\n%s", strings.TrimSpace(line))
	return nil
}
