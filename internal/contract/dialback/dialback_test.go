package dialback

import (
	"context"
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func TestOnlyTheInvitedKeysConnect(t *testing.T) {
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	s.TLS, s.EnableHTTP2 = &tls.Config{NextProtos: []string{"h2"}}, true
	s.Config.TLSConfig, s.Config.ErrorLog = s.TLS, log.New(io.Discard, "", 0)
	l := must(NewListener(s.Listener.Addr().String()))
	l.Share(s.Config)
	s.StartTLS()
	defer s.Close()
	agent, other := must(NewIdentity()), must(NewIdentity())
	refused := func(what string, as Identity, o Offer) {
		conn, err := as.Dial(t.Context(), o)
		if err == nil { // with TLS 1.3, a client learns of the refusal when it reads
			defer conn.Close()
			_ = conn.SetDeadline(time.Now().Add(5 * time.Second))
			_, err = conn.Read(make([]byte, 1))
		}
		if e, ok := err.(net.Error); err == nil || ok && e.Timeout() {
			t.Errorf("%s was not refused: %v", what, err)
		}
	}

	var dialed net.Conn
	var used Offer
	accepted := must(l.Invite(t.Context(), agent.Public, func(ctx context.Context, o Offer) (err error) {
		refused("another agent", other, o)
		refused("another server", agent, Offer{Address: o.Address, ID: o.ID, Key: other.Public})
		used = o
		dialed, err = agent.Dial(ctx, o)
		return err
	}))
	defer accepted.Close()
	must(io.WriteString(dialed, "hello"))
	dialed.Close()
	if got := string(must(io.ReadAll(accepted))); got != "hello" {
		t.Errorf("got %q", got)
	}
	refused("a second use of the offer", agent, used)

	response := must(s.Client().Get(s.URL))
	if response.Body.Close(); response.ProtoMajor != 2 {
		t.Errorf("other callers get %s, want HTTP/2", response.Proto)
	}
}
