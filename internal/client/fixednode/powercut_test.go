package fixednode

import (
	"context"
	"crypto/tls"
	"net/http"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/powercut"
)

func TestDamagedKeyCountsAsMissing(t *testing.T) {
	powercut.Damages(t, func(t *testing.T, damage func(string)) {
		cert, key := t.TempDir()+"/cert", t.TempDir()+"/key"
		ended, end := context.WithCancel(t.Context())
		end()
		serve := func() {
			if err := Serve(ended, http.NotFoundHandler(), "127.0.0.1:0", cert, key); err != nil {
				t.Fatal(err)
			}
		}
		serve()
		damage(key)
		serve()
		if _, err := tls.LoadX509KeyPair(cert, key); err != nil {
			t.Error(err)
		}
	})
}
