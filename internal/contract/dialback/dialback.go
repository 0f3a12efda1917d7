// Package dialback lets an agent open a direct connection to nomad-kubelet, for streams that are slow through Nomad.
//
// Each side creates a key in memory, and learns the other's public key through Nomad. The connection is TLS 1.3, and
// both sides accept only that key. It shares the port of the kubelet API: the ALPN protocol tells them apart.
package dialback

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"net"
	"time"
)

const (
	protocol    = "nomad-kubelet-agent/1"
	dialTimeout = 5 * time.Second
)

// Key is a public Ed25519 key, in hexadecimal.
type Key string

func keyOf(public ed25519.PublicKey) Key { return Key(hex.EncodeToString(public)) }

// Offer invites one agent to one connection.
type Offer struct {
	// Address is the HOST:PORT of nomad-kubelet, and Key is its public key.
	Address string `json:"address"`
	Key     Key    `json:"key"`
	// ID is no secret. The agent sends it as the server name.
	ID string `json:"id"`
}

// Identity is the key of one side.
type Identity struct {
	Public      Key
	certificate tls.Certificate
}

// NewIdentity creates a key.
func NewIdentity() (Identity, error) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return Identity{}, err
	}
	// The certificate only carries the key. Nobody checks its names or dates.
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, private)
	return Identity{keyOf(public), tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}}, err
}

// config returns the TLS settings of either side, for a connection with the owner of a key.
func (i Identity) config(peer Key) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{protocol}, Certificates: []tls.Certificate{i.certificate},
		ClientAuth: tls.RequireAnyClientCert, SessionTicketsDisabled: true,
		InsecureSkipVerify: true, // there is no CA: VerifyConnection compares the key
		VerifyConnection: func(s tls.ConnectionState) error {
			if key, ok := s.PeerCertificates[0].PublicKey.(ed25519.PublicKey); !ok || keyOf(key) != peer {
				return errors.New("the other side has an unknown key")
			}
			return nil
		},
	}
}

// Dial follows an offer.
func (i Identity) Dial(ctx context.Context, o Offer) (net.Conn, error) {
	d := tls.Dialer{NetDialer: &net.Dialer{Timeout: dialTimeout}, Config: i.config(o.Key)}
	d.Config.ServerName = o.ID
	return d.DialContext(ctx, "tcp", o.Address)
}
