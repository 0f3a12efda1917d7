package devcluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strconv"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
)

const (
	serviceCIDR = "10.96.0.0/16"
	// kubernetesService is the cluster IP of the Service "kubernetes". It is the first address of serviceCIDR.
	kubernetesService = "10.96.0.1"

	// apiserverGroup is the user group that the API server belongs to when it calls kubelets. The group has the role
	// system:kubelet-api-admin.
	apiserverGroup = "nomad-kubelet-dev:apiserver"
	// The service account of nomad-kubelet, from deploy/kubernetes.
	providerNamespace, providerAccount = "kube-system", "nomad-kubelet"
)

func (c *Cluster) pki() pki { return pki{filepath.Join(c.opts.Dir, "pki")} }

func (c *Cluster) apiServerURL() string {
	return fmt.Sprintf("https://127.0.0.1:%d", c.Ports.APIServer)
}

// OnPremAPIServer returns the URL at which the regular node reaches the API server.
func (c *Cluster) OnPremAPIServer() string {
	if !c.opts.PodNetwork {
		return c.apiServerURL()
	}
	return fmt.Sprintf("https://%s:%d", c.underlayAddress(), c.Ports.APIServer)
}

// writeCertificates creates the certificates and kubeconfigs of the control plane.
func (c *Cluster) writeCertificates() error {
	p := c.pki()
	for _, ca := range []string{"ca", "front-proxy-ca"} {
		if err := p.authority(ca); err != nil {
			return err
		}
	}
	if err := errors.Join(p.signingKeys(), c.writeEtcdCertificates()); err != nil {
		return err
	}
	serving := append([]string{"127.0.0.1", "localhost", kubernetesService, "kubernetes", "kubernetes.default",
		"kubernetes.default.svc", "kubernetes.default.svc.cluster.local"}, globalAddresses()...)
	provider := subject{name: "system:serviceaccount:" + providerNamespace + ":" + providerAccount,
		groups: []string{"system:serviceaccounts", "system:serviceaccounts:" + providerNamespace}}
	for _, cert := range []struct {
		ca, name string
		subject
	}{
		{"ca", "apiserver", subject{name: "kube-apiserver", hosts: serving}},
		{"ca", "apiserver-kubelet-client",
			subject{name: "kube-apiserver-kubelet-client", groups: []string{apiserverGroup}}},
		{"front-proxy-ca", "front-proxy-client", subject{name: "front-proxy-client"}},
		{"ca", "admin", subject{name: "kubernetes-admin", groups: []string{"system:masters"}}},
		{"ca", "controller-manager", subject{name: "system:kube-controller-manager"}},
		{"ca", "scheduler", subject{name: "system:kube-scheduler"}},
		{"ca", "nomad-kubelet", provider},
	} {
		if err := p.issue(cert.ca, cert.name, cert.subject); err != nil {
			return err
		}
	}
	for file, cert := range map[string]string{
		c.KubeconfigFile():                      "admin",
		p.path("controller-manager.kubeconfig"): "controller-manager",
		p.path("scheduler.kubeconfig"):          "scheduler",
		c.providerKubeconfig():                  "nomad-kubelet",
	} {
		if err := c.writeKubeconfig(file, cert, c.apiServerURL()); err != nil {
			return err
		}
	}
	return nil
}

func (c *Cluster) writeKubeconfig(file, cert, server string) error {
	p := c.pki()
	kc := clientcmdapi.NewConfig()
	kc.Clusters["dev"] = &clientcmdapi.Cluster{Server: server, CertificateAuthority: p.path("ca.crt")}
	kc.AuthInfos[cert] = &clientcmdapi.AuthInfo{ClientCertificate: p.path(cert + ".crt"), ClientKey: p.path(cert + ".key")}
	kc.Contexts["dev"] = &clientcmdapi.Context{Cluster: "dev", AuthInfo: cert}
	kc.CurrentContext = "dev"
	if file == c.KubeconfigFile() {
		// Embed the certificates in the administrator's kubeconfig, so that users can copy it as a single file.
		if err := clientcmdapi.FlattenConfig(kc); err != nil {
			return err
		}
	}
	return clientcmd.WriteToFile(*kc, file)
}

// advertiseAddress returns the endpoint of the Service "kubernetes".
func (c *Cluster) advertiseAddress() string {
	switch ips := globalAddresses(); {
	case c.opts.PodNetwork:
		return c.underlayAddress().String()
	case c.services:
		return c.nodeIP()
	case len(ips) > 0:
		return ips[0]
	}
	return "192.0.2.1" // a documentation address, because the API server rejects loopback
}

func (c *Cluster) apiServerCommand() (command, error) {
	path, err := c.find("kube-apiserver")
	p := c.pki()
	bind := c.opts.BindAddress
	if c.widensAPIServer() {
		bind = "0.0.0.0"
	}
	return command{path: path, args: slices.Concat(c.etcdFlags(), []string{
		"--bind-address=" + bind, "--secure-port=" + strconv.Itoa(c.Ports.APIServer),
		"--advertise-address=" + c.advertiseAddress(),
		"--tls-cert-file=" + p.path("apiserver.crt"), "--tls-private-key-file=" + p.path("apiserver.key"),
		"--client-ca-file=" + p.path("ca.crt"),
		"--authorization-mode=Node,RBAC", "--enable-admission-plugins=NodeRestriction",
		"--allow-privileged", "--service-cluster-ip-range=" + serviceCIDR,
		"--service-account-issuer=https://kubernetes.default.svc.cluster.local",
		"--service-account-key-file=" + p.path("sa.pub"), "--service-account-signing-key-file=" + p.path("sa.key"),
		"--kubelet-preferred-address-types=InternalIP,Hostname",
		"--kubelet-client-certificate=" + p.path("apiserver-kubelet-client.crt"),
		"--kubelet-client-key=" + p.path("apiserver-kubelet-client.key"),
		"--requestheader-client-ca-file=" + p.path("front-proxy-ca.crt"),
		"--requestheader-allowed-names=front-proxy-client",
		"--requestheader-username-headers=X-Remote-User", "--requestheader-group-headers=X-Remote-Group",
		"--requestheader-extra-headers-prefix=X-Remote-Extra-",
		"--proxy-client-cert-file=" + p.path("front-proxy-client.crt"),
		"--proxy-client-key-file=" + p.path("front-proxy-client.key"),
		// Make the API server call aggregated APIs, such as metrics-server, at their endpoint addresses. Their Service
		// addresses do not work without kube-proxy.
		"--enable-aggregator-routing",
	}, c.opts.APIServerFlags)}, err
}

func (c *Cluster) controllerManagerCommand() (command, error) {
	path, err := c.find("kube-controller-manager")
	p := c.pki()
	kc := p.path("controller-manager.kubeconfig")
	return command{path: path, args: append([]string{
		"--kubeconfig=" + kc, "--authentication-kubeconfig=" + kc, "--authorization-kubeconfig=" + kc,
		"--bind-address=127.0.0.1", "--secure-port=" + strconv.Itoa(c.Ports.ControllerManager),
		"--leader-elect=false", "--use-service-account-credentials",
		// This one only writes warnings into the status of admission policies. For ours, it needs 10 s of CPU time.
		"--controllers=*,-validatingadmissionpolicy-status-controller",
		"--root-ca-file=" + p.path("ca.crt"), "--service-account-private-key-file=" + p.path("sa.key"),
		"--cluster-signing-cert-file=" + p.path("ca.crt"), "--cluster-signing-key-file=" + p.path("ca.key"),
		"--service-cluster-ip-range=" + serviceCIDR,
	}, c.opts.ControllerManagerFlags...)}, err
}

func (c *Cluster) schedulerCommand() (command, error) {
	path, err := c.find("kube-scheduler")
	kc := c.pki().path("scheduler.kubeconfig")
	return command{path: path, args: []string{
		"--kubeconfig=" + kc, "--authentication-kubeconfig=" + kc, "--authorization-kubeconfig=" + kc,
		"--bind-address=127.0.0.1", "--secure-port=" + strconv.Itoa(c.Ports.Scheduler), "--leader-elect=false",
	}}, err
}

func (c *Cluster) apiServerReady(ctx context.Context) error {
	client, err := c.kubernetes()
	if err != nil {
		return err
	}
	return client.Discovery().RESTClient().Get().AbsPath("/readyz").Do(ctx).Error()
}

// globalAddresses returns the IPv4 addresses of this machine, except loopback and
// link-local addresses.
func globalAddresses() []string {
	var out []string
	addrs, _ := net.InterfaceAddrs()
	for _, a := range addrs {
		if n, ok := a.(*net.IPNet); ok && n.IP.To4() != nil && n.IP.IsGlobalUnicast() {
			out = append(out, n.IP.String())
		}
	}
	return out
}
