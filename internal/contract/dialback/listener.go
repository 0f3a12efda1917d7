package dialback

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"slices"
	"sync"
)

// Listener is the side of nomad-kubelet. It is safe for concurrent use.
type Listener struct {
	address  string
	identity Identity

	mu     sync.Mutex
	offers map[string]*openOffer // by ID
}

type openOffer struct {
	agent Key
	conn  chan net.Conn
	ended <-chan struct{}
}

// NewListener returns a Listener that agents reach at the address. It needs [Listener.Share].
func NewListener(address string) (*Listener, error) {
	identity, err := NewIdentity()
	return &Listener{address: address, identity: identity, offers: map[string]*openOffer{}}, err
}

// Share makes an HTTPS server hand the connections of agents to the Listener. They never reach its handler. The server
// must have a TLSConfig, and must not run yet.
func (l *Listener) Share(s *http.Server) {
	s.Protocols = new(http.Protocols) // by default, TLSNextProto turns HTTP/2 off
	s.Protocols.SetHTTP1(true)
	s.Protocols.SetHTTP2(true)
	s.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){protocol: l.handOver}
	s.TLSConfig.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if !slices.Contains(hello.SupportedProtos, protocol) {
			return nil, nil
		}
		if o := l.offer(hello.ServerName); o != nil {
			return l.identity.config(o.agent), nil
		}
		return nil, errors.New("no agent is expected")
	}
}

func (l *Listener) offer(id string) *openOffer {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.offers[id]
}

// handOver passes a connection to [Listener.Invite]. It blocks while the connection is in use, because the server
// closes it afterwards.
func (l *Listener) handOver(_ *http.Server, conn *tls.Conn, _ http.Handler) {
	o := l.offer(conn.ConnectionState().ServerName)
	if o == nil {
		return
	}
	closed := make(chan struct{})
	select {
	case o.conn <- borrowed{conn, sync.OnceFunc(func() { close(closed) })}:
		<-closed
	case <-o.ended:
	}
}

type borrowed struct {
	net.Conn
	release func()
}

func (c borrowed) Close() error {
	defer c.release()
	return c.Conn.Close()
}

// Invite returns a connection with the agent that has the key. send must pass the offer to that agent, and return the
// error of its [Identity.Dial].
func (l *Listener) Invite(
	ctx context.Context, agent Key, send func(context.Context, Offer) error,
) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*dialTimeout)
	defer cancel()
	id, o := rand.Text(), &openOffer{agent, make(chan net.Conn), ctx.Done()}
	l.mu.Lock()
	l.offers[id] = o
	l.mu.Unlock()
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.offers, id)
	}()
	if err := send(ctx, Offer{Address: l.address, Key: l.identity.Public, ID: id}); err != nil {
		return nil, err
	}
	select {
	case conn := <-o.conn:
		return conn, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
