package volumeaccess

import (
	"errors"
	"io"
	"net"
	"net/http/httptest"
	"testing"

	"github.com/gorilla/websocket"
	"k8s.io/client-go/tools/portforward"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/dialback"
)

// Others can read an invitation. They can neither use it nor use it up. test/e2e has the part of the API server.
func TestOnlyTheKeyOpensTheDoorOnce(t *testing.T) {
	leader, err1 := dialback.NewIdentity()
	user, err2 := dialback.NewIdentity()
	other, err3 := dialback.NewIdentity()
	if err := errors.Join(err1, err2, err3); err != nil {
		t.Fatal(err)
	}
	var door Door
	door.open.Store("id", &invitation{leader, user.Public, func(conn net.Conn) { _, _ = conn.Write([]byte("data")) }})
	server := httptest.NewServer(&door)
	defer server.Close()
	for i, c := range []struct {
		caller, expected dialback.Identity
		want             string
	}{{other, leader, ""}, {user, other, ""}, {user, leader, "data"}, {user, leader, ""}} {
		var got []byte
		socket, _, err := websocket.DefaultDialer.Dial("ws://"+server.Listener.Addr().String()+Prefix+"id", nil)
		if err == nil {
			got, err = io.ReadAll(c.caller.Client(portforward.NewTunnelingConnection("", socket), c.expected.Public))
			socket.Close()
		}
		if string(got) != c.want {
			t.Errorf("call %d: got %q (error: %v), want %q", i, got, err, c.want)
		}
	}
}
