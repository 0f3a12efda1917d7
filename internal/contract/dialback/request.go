package dialback

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"net"
)

// `nomad-kubelet volume` has the same kind of connection. Its keys travel in a CertificateSigningRequest.

// Request returns a certificate request with the public key, in PEM.
func (i Identity) Request() ([]byte, error) {
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, i.certificate.PrivateKey)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}), err
}

// RequestedKey returns the key in a result of [Identity.Request].
func RequestedKey(request []byte) (Key, error) {
	if block, _ := pem.Decode(request); block != nil {
		if r, err := x509.ParseCertificateRequest(block.Bytes); err == nil && r.PublicKeyAlgorithm == x509.Ed25519 {
			return keyOf(r.PublicKey.(ed25519.PublicKey)), nil
		}
	}
	return "", errors.New("the request has no Ed25519 key")
}

// Client secures a connection that we have opened to the owner of a key.
func (i Identity) Client(conn net.Conn, peer Key) *tls.Conn { return tls.Client(conn, i.config(peer)) }

// Server secures a connection that the owner of a key has opened.
func (i Identity) Server(conn net.Conn, peer Key) *tls.Conn { return tls.Server(conn, i.config(peer)) }
