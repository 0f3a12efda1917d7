package devcluster

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

func freePort(t *testing.T) int {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().(*net.TCPAddr).Port
}

// The test begins with a running etcd of a release that had no TLS.
func TestEtcdNeedsItsOwnCertificate(t *testing.T) {
	bin, _ := filepath.Abs("../../../bin") // after an error, the file is missing
	need.File(t, bin+"/etcd")
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	dir, ctx := t.TempDir(), t.Context()
	c := newCluster(Options{Dir: dir, BinDir: bin, CacheDir: dir, Timeout: time.Minute})
	c.Ports.Etcd, c.Ports.EtcdPeer = freePort(t), freePort(t)
	for _, sub := range []string{"run", "logs", "pki"} {
		must(os.Mkdir(filepath.Join(dir, sub), 0o755))
	}
	t.Cleanup(func() { must(c.Kill(context.Background(), Etcd)) })
	plain, peer := fmt.Sprint("http://127.0.0.1:", c.Ports.Etcd), fmt.Sprint("http://127.0.0.1:", c.Ports.EtcdPeer)
	must(c.Spawn(Etcd, bin+"/etcd", "--name=dev", "--data-dir="+dir+"/etcd", "--listen-client-urls="+plain,
		"--advertise-client-urls="+plain, "--listen-peer-urls="+peer, "--initial-advertise-peer-urls="+peer,
		"--initial-cluster=dev="+peer, "--unsafe-no-fsync"))
	must(c.ready(ctx, Etcd, nil, httpOK(plain+"/health")))
	resp, err := loopback.Post(plain+"/v3/kv/put", "", strings.NewReader(`{"key": "a2V5", "value": "a2VwdA=="}`))
	must(err)
	must(resp.Body.Close())

	must(errors.Join(c.stopPlainEtcd(ctx), c.writeCertificates(), c.Start(ctx, Etcd)))
	get := func(url, certificate string) (string, error) {
		config := &tls.Config{InsecureSkipVerify: true}
		if certificate != "" {
			pair, err := tls.LoadX509KeyPair(c.pki().path(certificate+".crt"), c.pki().path(certificate+".key"))
			must(err)
			// Send it even if the server asks for another CA.
			config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
		}
		client := http.Client{
			Timeout: 30 * time.Second, Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true},
		}
		resp, err := client.Get(url)
		if err != nil {
			return "", err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		return string(body), err
	}
	for _, port := range []int{c.Ports.Etcd, c.Ports.EtcdPeer} {
		for _, try := range []struct {
			scheme, certificate string
			want                bool
		}{
			{"https", etcdClient, true}, {"http", "", false}, {"https", "", false},
			{"https", "admin", false}, {"https", "nomad-kubelet", false}, {"https", "front-proxy-client", false},
		} {
			body, err := get(fmt.Sprintf("%s://127.0.0.1:%d/version", try.scheme, port), try.certificate)
			if strings.Contains(body, "etcdserver") != try.want {
				t.Errorf("port %d, %+v: got %q and the error %v", port, try, body, err)
			}
		}
	}
	metrics, err := get(etcdURL(c.Ports.Etcd)+"/metrics", etcdClient)
	if !strings.Contains(metrics, "\netcd_debugging_mvcc_keys_total 1\n") {
		t.Errorf("etcd has lost its key (error: %v)", err)
	}
	pid := c.PID(Etcd)
	if must(c.stopPlainEtcd(ctx)); c.PID(Etcd) != pid {
		t.Error("an etcd with TLS was stopped")
	}
}
