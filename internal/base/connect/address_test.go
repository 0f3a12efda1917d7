package connect_test

import (
	"bytes"
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/nomad/api"
	certutil "k8s.io/client-go/util/cert"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

// stranger is a machine that has the address of a Nomad client. It counts its requests, and those with credentials.
type stranger struct {
	*httptest.Server
	requests, credentials atomic.Int32
}

func newStranger(t *testing.T, start func(http.Handler) *httptest.Server) *stranger {
	s := &stranger{}
	s.Server = start(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.requests.Add(1)
		if r.Header.Get("X-Nomad-Token")+r.Header.Get("Authorization") != "" {
			s.credentials.Add(1)
		}
		http.NotFound(w, r)
	}))
	t.Cleanup(s.Close)
	return s
}

func file(t *testing.T, data []byte) string {
	name := filepath.Join(t.TempDir(), "f")
	if err := os.WriteFile(name, data, 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

// A real Nomad client advertises the address of a stranger. All calls work, and none goes to the stranger.
func TestAdvertisedAddress(t *testing.T) {
	s := newStranger(t, httptest.NewServer)
	agent := nomadtest.Start(t, fmt.Sprintf("advertise {\n http = %q\n}", s.Listener.Addr()))
	job := api.NewServiceJob("j", "j", api.GlobalRegion, 50).AddDatacenter("dc1").AddTaskGroup(api.NewTaskGroup("g", 1).
		AddTask(api.NewTask("t", "raw_exec").SetConfig("command", "sleep").SetConfig("args", []string{"1h"})))
	stub := agent.Run(t, job)
	alloc := &api.Allocation{ID: stub.ID, NodeID: stub.NodeID}
	if node, _, err := agent.Client.Nodes().Info(alloc.NodeID, nil); err != nil || "http://"+node.HTTPAddr != s.URL {
		t.Fatalf("the client does not advertise %s: %+v, %v", s.URL, node, err)
	}
	cfg := config.Nomad{Address: agent.Address, TokenFile: file(t, []byte("secret"))}
	plain, err := connect.Nomad(cfg)
	if err != nil {
		t.Fatal(err)
	}
	forExec, err := connect.NomadForExec(cfg)
	if err != nil {
		t.Fatal(err)
	}
	check := func(call string, err error) {
		if n := s.requests.Swap(0); n > 0 || err != nil {
			t.Errorf("%s: got %d requests at the advertised address, and error %v", call, n, err)
		}
	}
	var out bytes.Buffer
	_, err = forExec.Allocations().Exec(
		t.Context(), alloc, "t", false, []string{"echo", "there"}, strings.NewReader(""), &out, io.Discard, nil, nil)
	if check("exec", err); out.String() != "there\n" {
		t.Errorf("exec: got %q", &out)
	}
	for _, c := range []*api.Client{plain, forExec} {
		body, err := c.AllocFS().Cat(alloc, "alloc/logs/t.stdout.0", nil)
		if check("cat", err); err == nil {
			_ = body.Close()
		}
		frames, failed := c.AllocFS().Logs(alloc, false, "t", "stdout", "start", 0, t.Context().Done(), nil)
		select {
		case <-frames:
			check("logs", nil)
		case err := <-failed:
			check("logs", err)
		}
		_, err = c.Allocations().Stats(alloc, nil)
		check("stats", err)
	}
}

func TestRedirect(t *testing.T) {
	s := newStranger(t, httptest.NewServer)
	proxy := httptest.NewServer(http.RedirectHandler(s.URL, http.StatusTemporaryRedirect))
	defer proxy.Close()
	c, err := connect.Nomad(config.Nomad{Address: proxy.URL, TokenFile: file(t, []byte("secret"))})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Status().Leader(); s.requests.Load() > 0 || !strings.Contains(fmt.Sprint(err), "nomad.address") {
		t.Errorf("got %d requests at the other address, and error %v", s.requests.Load(), err)
	}
}

// With Nomad's CA, streams go directly to the clients. They then do not load the servers, or end with one.
func TestOtherAddressWithTLS(t *testing.T) {
	for skipVerify, want := range map[string]int32{"false": 1, "true": 0} {
		t.Setenv("NOMAD_SKIP_VERIFY", skipVerify)
		other := newStranger(t, httptest.NewTLSServer)
		server := httptest.NewTLSServer(http.RedirectHandler(other.URL, http.StatusTemporaryRedirect))
		defer server.Close()
		ca := file(t, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
		c, err := connect.Nomad(config.Nomad{Address: server.URL, CAFile: ca})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Status().Leader(); other.requests.Load() != want {
			t.Errorf("NOMAD_SKIP_VERIFY=%s: got %d requests, want %d (error: %v)", skipVerify, other.requests.Load(), want, err)
		}
	}
}

func TestNomadOnClient(t *testing.T) {
	t.Setenv("NOMAD_TOKEN", "secret")
	t.Setenv("NOMAD_HTTP_AUTH", "user:secret")
	cert, key, err := certutil.GenerateSelfSignedCertKey("client.global.nomad", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	realClient := func(h http.Handler) *httptest.Server {
		s := httptest.NewUnstartedServer(h)
		pair, _ := tls.X509KeyPair(cert, key) // a generated pair is valid
		s.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
		s.StartTLS()
		return s
	}
	for name, c := range map[string]struct {
		start                 func(http.Handler) *httptest.Server
		skipVerify            string
		requests, credentials int32
	}{
		"no TLS":          {httptest.NewServer, "false", 1, 0},
		"no verification": {httptest.NewTLSServer, "true", 1, 0},
		"another name":    {httptest.NewTLSServer, "false", 0, 0},
		"verified":        {realClient, "false", 1, 1},
	} {
		t.Setenv("NOMAD_SKIP_VERIFY", c.skipVerify)
		s := newStranger(t, c.start)
		cfg := config.Nomad{TokenFile: file(t, []byte("secret"))}
		if s.TLS != nil {
			cfg.CAFile = file(t, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}))
		}
		node := &api.Node{HTTPAddr: s.Listener.Addr().String(), TLSEnabled: s.TLS != nil}
		nomad, _, err := connect.NomadOnClient(cfg, node, "")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := nomad.Agent().Self(); s.requests.Load() != c.requests || s.credentials.Load() != c.credentials {
			t.Errorf("%s: got %d requests, %d with credentials, and error %v", name, s.requests.Load(),
				s.credentials.Load(), err)
		}
	}
}
