package expiry

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http/httptrace"
	"os"
	"slices"
	"strings"
	"sync"

	certutil "k8s.io/client-go/util/cert"
)

func of(name string, c *x509.Certificate) Credential {
	return Credential{Name: name, Issued: c.NotBefore, Expires: c.NotAfter}
}

func byEnd(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }

// fromPEM returns the certificate that choose selects. Empty data is no credential, as for package connect.
func fromPEM(name string, data []byte, choose func([]*x509.Certificate) *x509.Certificate) []Credential {
	if len(data) == 0 {
		return nil
	}
	all, err := certutil.ParseCertsPEM(data)
	if err != nil {
		return []Credential{{Name: name, Unknown: true}}
	}
	return []Credential{of(name, choose(all))}
}

// Chain returns the end of a certificate with its intermediates, in PEM: that of the first to expire.
func Chain(name string, data []byte) []Credential {
	return fromPEM(name, data, func(all []*x509.Certificate) *x509.Certificate { return slices.MinFunc(all, byEnd) })
}

// Bundle returns the end of a list of CAs, in PEM: that of the last to expire.
func Bundle(name string, data []byte) []Credential {
	return fromPEM(name, data, func(all []*x509.Certificate) *x509.Certificate { return slices.MaxFunc(all, byEnd) })
}

// File calls [Chain] or [Bundle] for a file. An empty path is no credential.
func File(name, path string, parse func(string, []byte) []Credential) []Credential {
	if path == "" {
		return nil
	}
	data, err := os.ReadFile(path)
	if err != nil {
		return []Credential{{Name: name, Unknown: true}}
	}
	return parse(name, data)
}

// Serving returns the end of the certificate of a virtual node's kubelet API. requested is serverTLSBootstrap. The
// self-signed certificate counts as unknown: nobody can verify it, and it also stands in for an expired one.
func Serving(node string, leaf *x509.Certificate, requested bool) Credential {
	name := "kubelet certificate of " + node
	if leaf == nil || strings.HasPrefix(leaf.Issuer.CommonName, node+"-ca@") { // see client-go's util/cert
		return Credential{Name: name, Unknown: true}
	}
	c := of(name, leaf)
	c.Renewed = requested
	return c
}

// peer notes the certificates of the server that a request reaches, also if they have expired.
type peer struct {
	mu        sync.Mutex
	presented []*x509.Certificate
	verified  [][]*x509.Certificate
}

func (p *peer) trace(ctx context.Context) context.Context {
	note := func(presented []*x509.Certificate, verified [][]*x509.Certificate) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.presented, p.verified = presented, verified
	}
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(info httptrace.GotConnInfo) {
			if conn, ok := info.Conn.(*tls.Conn); ok {
				state := conn.ConnectionState()
				note(state.PeerCertificates, state.VerifiedChains)
			}
		},
		TLSHandshakeDone: func(_ tls.ConnectionState, err error) {
			if refused, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
				note(refused.UnverifiedCertificates, nil)
			}
		},
	})
}

// credentials returns the server's certificate and its CA. A file can have more CAs, whose end does not matter.
// answered is whether the request has got a response.
func (p *peer) credentials(server, caFile string, answered bool) []Credential {
	p.mu.Lock()
	defer p.mu.Unlock()
	own, ca := server+" server certificate", server+" CA"
	switch {
	case len(p.presented) == 0 && answered:
		return nil // no TLS
	case len(p.presented) == 0:
		return []Credential{{Name: own, Unknown: true}, {Name: ca, Unknown: true}}
	}
	var issuers []*x509.Certificate
	for _, chain := range p.verified {
		issuers = append(issuers, slices.MinFunc(chain[min(1, len(chain)-1):], byEnd))
	}
	if len(issuers) == 0 {
		trusted, _ := certutil.CertsFromFile(caFile) // without a file, the CA is unknown
		last := p.presented[len(p.presented)-1]
		issuers = slices.DeleteFunc(trusted, func(c *x509.Certificate) bool { return last.CheckSignatureFrom(c) != nil })
	}
	if len(issuers) == 0 {
		return []Credential{of(own, p.presented[0]), {Name: ca, Unknown: true}}
	}
	return []Credential{of(own, p.presented[0]), of(ca, slices.MaxFunc(issuers, byEnd))}
}
