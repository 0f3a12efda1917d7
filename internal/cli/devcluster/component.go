package devcluster

import (
	"context"
	"fmt"
	"slices"
)

// The names of the components.
const (
	Etcd              = "etcd"
	APIServer         = "kube-apiserver"
	ControllerManager = "kube-controller-manager"
	Scheduler         = "kube-scheduler"
	Docker            = "dockerd"
	DockerContainerd  = "docker-containerd"
	Nomad             = "nomad"
	NomadClient       = "nomad-client"
	NomadKubelet      = "nomad-kubelet"
	Containerd        = "containerd"
	Kubelet           = "kubelet"
	MetricsServer     = "metrics-server"
	Consul            = "consul"
	Netbridge         = "netbridge"
	OnPremNetbridge   = "netbridge-on-prem"
	NetController     = "netbridge-controller"
	KubeProxy         = "kube-proxy"
	OnPremKubeProxy   = "kube-proxy-on-prem"
	CoreDNS           = "coredns"
)

// components lists all components. [Cluster.Down] stops them in reverse order.
var components = []string{
	Etcd, APIServer, ControllerManager, Scheduler, Consul, DockerContainerd, Docker, Nomad, NomadClient, NomadKubelet,
	Containerd, Kubelet, OnPremNetbridge, OnPremKubeProxy, CoreDNS, Netbridge, NetController, KubeProxy, MetricsServer,
}

// programNames maps the name of a component to the name of its program, if the two differ.
var programNames = map[string]string{OnPremNetbridge: "netbridge", NetController: "netbridge", OnPremKubeProxy: "kube-proxy"}

// component is a process of the cluster.
type component struct {
	command func() (command, error)
	check   func(context.Context) error // returns nil if the component is ready
	detail  string                      // printed when the component is ready
}

func (c *Cluster) component(name string) (component, error) {
	local := func(scheme string, port int, path string) func(context.Context) error {
		return httpOK(fmt.Sprintf("%s://127.0.0.1:%d%s", scheme, port, path))
	}
	if a, ok := c.agent(name); ok {
		return component{func() (command, error) { return c.agentCommand(a) }, c.agentReady(a), c.agentURL(a)}, nil
	}
	for _, m := range c.Machines() {
		if comp, ok := m.component(name); ok {
			return comp, nil
		}
	}
	switch name {
	case Etcd:
		address := fmt.Sprintf("127.0.0.1:%d", c.Ports.Etcd)
		return component{c.etcdCommand, c.etcdReady, address}, nil
	case APIServer:
		return component{c.apiServerCommand, c.apiServerReady, c.apiServerURL()}, nil
	case ControllerManager:
		return component{c.controllerManagerCommand, c.controllersReady, ""}, nil
	case Scheduler:
		return component{c.schedulerCommand, local("https", c.Ports.Scheduler, "/readyz"), ""}, nil
	case DockerContainerd:
		return component{c.dockerContainerdCommand, c.dockerContainerdReady, ""}, nil
	case Docker:
		return component{c.dockerdCommand, c.engine().ping, c.ownDockerHost()}, nil
	case NomadKubelet:
		return component{c.providerCommand, c.providerReady, ""}, nil
	case Containerd:
		return component{c.containerdCommand, c.containerdReady, c.containerdSocket()}, nil
	case Kubelet:
		return component{c.kubeletCommand, c.kubeletReady, c.onPremAddress().String()}, nil
	case MetricsServer:
		return component{c.metricsServerCommand, c.metricsServerReady, ""}, nil
	case Consul:
		check := httpContains("http://"+c.consulAddress()+"/v1/status/leader", ":")
		return component{c.consulCommand, check, c.consulAddress()}, nil
	case Netbridge:
		return component{c.netbridgeCommand, c.netbridgeReady(name), ""}, nil
	case OnPremNetbridge:
		return component{c.onPremNetbridgeCommand, c.netbridgeReady(name), ""}, nil
	case NetController:
		return component{c.netControllerCommand, func(context.Context) error { return nil }, ""}, nil
	case KubeProxy:
		node := func() (string, error) { return c.firstNode(), nil }
		return c.kubeProxy(name, node, func(cmd command) (command, error) { return cmd, nil }), nil
	case OnPremKubeProxy:
		node := func() (string, error) { return OnPremNode, nil }
		return c.kubeProxy(name, node, func(cmd command) (command, error) { return c.inNode(cmd), nil }), nil
	case CoreDNS:
		return component{c.coreDNSCommand, c.coreDNSReady, c.coreDNSAddress().String()}, nil
	}
	return component{}, fmt.Errorf("unknown component %q", name)
}

// Start starts a component if it is not running, and waits until it is ready.
func (c *Cluster) Start(ctx context.Context, name string) error {
	comp, err := c.component(name)
	if err != nil {
		return err
	}
	return c.step(name, func() (string, error) {
		var ch *child
		if c.PID(name) == 0 {
			cmd, err := comp.command()
			if err != nil {
				return "", err
			}
			if ch, err = c.spawn(name, cmd); err != nil {
				return "", err
			}
		}
		return comp.detail, c.ready(ctx, name, ch, comp.check)
	})
}

func (c *Cluster) anyRunning() bool {
	return slices.ContainsFunc(components, c.Running) ||
		slices.ContainsFunc(c.Machines(), func(m *Machine) bool { return c.Running(m.Name) })
}
