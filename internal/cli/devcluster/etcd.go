package devcluster

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"
)

// etcd has its own CA, because it gives all data to each client that it trusts. The cluster's CA also signs the
// certificates of nodes and users.
const etcdCA, etcdServer, etcdClient = "etcd-ca", "etcd", "apiserver-etcd-client"

func etcdURL(port int) string { return fmt.Sprintf("https://127.0.0.1:%d", port) }

// writeEtcdCertificates creates etcd's CA, and the certificates of etcd and of its only client.
func (c *Cluster) writeEtcdCertificates() error {
	p := c.pki()
	if err := p.authority(etcdCA); err != nil {
		return err
	}
	if err := p.issue(etcdCA, etcdServer, subject{name: "etcd", hosts: []string{"127.0.0.1"}}); err != nil {
		return err
	}
	return p.issue(etcdCA, etcdClient, subject{name: "kube-apiserver-etcd-client"})
}

// etcdCommand also starts the data of an earlier release. The http peer URL in it stays, but a single member never
// connects to it.
func (c *Cluster) etcdCommand() (command, error) {
	path, err := c.find("etcd")
	p, client, peer := c.pki(), etcdURL(c.Ports.Etcd), etcdURL(c.Ports.EtcdPeer)
	args := []string{
		"--name=dev", "--data-dir=" + filepath.Join(c.opts.Dir, "etcd"),
		"--listen-client-urls=" + client, "--advertise-client-urls=" + client,
		"--listen-peer-urls=" + peer, "--initial-advertise-peer-urls=" + peer, "--initial-cluster=dev=" + peer,
		// The gateway would need the server's certificate to be valid for a client, too.
		"--enable-grpc-gateway=false",
		// Turn off fsync for speed. In a development cluster, data loss after a power failure is acceptable.
		"--unsafe-no-fsync", "--log-level=warn",
	}
	for _, port := range []string{"--", "--peer-"} {
		args = append(args, port+"client-cert-auth", port+"trusted-ca-file="+p.path(etcdCA+".crt"),
			port+"cert-file="+p.path(etcdServer+".crt"), port+"key-file="+p.path(etcdServer+".key"))
	}
	return command{path: path, args: args}, err
}

// etcdFlags returns the API server's flags for its connection to etcd.
func (c *Cluster) etcdFlags() []string {
	p := c.pki()
	return []string{
		"--etcd-servers=" + etcdURL(c.Ports.Etcd), "--etcd-cafile=" + p.path(etcdCA+".crt"),
		"--etcd-certfile=" + p.path(etcdClient+".crt"), "--etcd-keyfile=" + p.path(etcdClient+".key"),
	}
}

func (c *Cluster) etcdReady(ctx context.Context) error {
	p := c.pki()
	ca, _, err := p.load(etcdCA)
	if err != nil {
		return fmt.Errorf("%w: run nomad-kubelet dev up", err)
	}
	own, err := tls.LoadX509KeyPair(p.path(etcdClient+".crt"), p.path(etcdClient+".key"))
	if err != nil {
		return err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{own}}
	config.RootCAs.AddCert(ca)
	client := &http.Client{
		Timeout: 3 * time.Second, Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true},
	}
	return httpCheck(client, etcdURL(c.Ports.Etcd)+"/health", "")(ctx)
}

// stopPlainEtcd stops an etcd without TLS, and the API server that uses it, if an earlier release has started them.
func (c *Cluster) stopPlainEtcd(ctx context.Context) error {
	runsWith := func(name, flag string) bool {
		args, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", c.PID(name))) // empty if it does not run
		return bytes.Contains(args, []byte(flag))
	}
	// The API server has no state, and would wait for its watches so long that nomad-kubelet loses its Lease.
	if runsWith(APIServer, "--etcd-servers=http:") {
		if err := c.Kill(ctx, APIServer); err != nil {
			return err
		}
	}
	if runsWith(Etcd, "--listen-client-urls=http:") {
		return c.Stop(ctx, Etcd)
	}
	return nil
}
