package transfer

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/volumestore"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// Copies that do nothing take only the share of their namespace, and not forever.
func TestIdleCopies(t *testing.T) {
	for _, action := range []volumeapi.Action{volumeapi.Send, volumeapi.Receive} {
		synctest.Test(t, func(t *testing.T) {
			s := &Server{Store: volumestore.Store(t.TempDir()), Locks: claimlock.Dir(t.TempDir()), Log: hclog.NewNullLogger()}
			volumes := 0
			begin := func(namespace string) (*volumeapi.Conn, error) {
				volumes++
				o := volumeapi.Order{Action: action, Volume: fmt.Sprint("v", volumes), Namespace: namespace, Live: true}
				if action == volumeapi.Send {
					if err := s.Store.Make(t.Context(), o.Volume, 0); err != nil {
						t.Fatal(err)
					}
				}
				ours, theirs := net.Pipe()
				go s.Serve(t.Context(), theirs)
				conn := volumeapi.NewConn(t.Context(), ours, "")
				if err := conn.Send(volumeapi.Message{Order: &o}); err != nil {
					t.Fatal(err)
				}
				_, err := conn.Next()
				return conn, err
			}
			var first *volumeapi.Conn
			for i := range namespaceCopies {
				conn, err := begin("idle")
				if err != nil {
					t.Fatal(err)
				} else if i == 0 {
					first = conn
				}
			}
			time.Sleep(idleTimeout - time.Second)
			if _, err := begin("idle"); err == nil || !strings.Contains(err.Error(), "too many copies") {
				t.Errorf("%s above the share: %v", action, err)
			}
			if _, err := begin("other"); err != nil {
				t.Errorf("%s of another namespace: %v", action, err)
			}
			if action == volumeapi.Receive {
				if _, err := first.Next(); err == nil || !strings.Contains(err.Error(), "no data has arrived") {
					t.Errorf("an idle import got %v", err)
				}
			}
			time.Sleep(time.Minute)
			if _, err := begin("idle"); err != nil {
				t.Errorf("%s after the timeout: %v", action, err)
			}
			time.Sleep(2 * idleTimeout)
		})
	}
}
