package kubelet

import (
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	certutil "k8s.io/client-go/util/cert"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// servingCertificate returns a function for [tls.Config.GetCertificate]. It serves the configured files, and reloads
// them when they change. Without files, it serves a new self-signed certificate, which is kept in memory.
func servingCertificate(c config.Kubelet, node, nodeIP string) (
	func(*tls.ClientHelloInfo) (*tls.Certificate, error), error) {
	if c.TLSCertFile != "" {
		f := &certFiles{cert: c.TLSCertFile, key: c.TLSKeyFile}
		if _, err := f.get(nil); err != nil {
			return nil, err
		}
		return f.get, nil
	}
	var ips []net.IP
	if ip := net.ParseIP(nodeIP); ip != nil {
		ips = append(ips, ip)
	}
	certPEM, keyPEM, err := certutil.GenerateSelfSignedCertKey(node, ips, nil)
	if err != nil {
		return nil, fmt.Errorf("create a self-signed serving certificate: %w", err)
	}
	cert, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return nil, fmt.Errorf("create a self-signed serving certificate: %w", err)
	}
	return func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &cert, nil }, nil
}

// certFiles loads a certificate and its key from files, and reloads them when they change.
type certFiles struct {
	cert, key string

	mu       sync.Mutex
	loaded   *tls.Certificate
	modTimes [2]time.Time // modification times of the loaded certificate and key
}

func (f *certFiles) get(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var modTimes [2]time.Time
	for i, path := range []string{f.cert, f.key} {
		if st, err := os.Stat(path); err == nil {
			modTimes[i] = st.ModTime()
		}
	}
	if f.loaded != nil && modTimes == f.modTimes {
		return f.loaded, nil
	}
	c, err := tls.LoadX509KeyPair(f.cert, f.key)
	if err != nil {
		if f.loaded != nil { // keep the old pair: maybe only one of the two files has been replaced yet
			return f.loaded, nil
		}
		return nil, fmt.Errorf("load the serving certificate: %w", err)
	}
	f.loaded, f.modTimes = &c, modTimes
	return f.loaded, nil
}
