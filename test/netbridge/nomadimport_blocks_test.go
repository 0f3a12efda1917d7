package netbridge

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nomadimport"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// blocksJob has blocks that share a name, a check, or both. Each has a name, and the name and the path of its check.
// An update in place replaces VERSION.
const blocksJob = `job "shop" {
  namespace = "team"
  group "g" {
    network {
      dynamic "port" {
        for_each = range(7011, 7019)
        labels   = ["p${port.value}"]
        content { static = port.value }
      }
    }
    dynamic "service" {
      for_each = {
        p7011 = ["$${NOMAD_JOB_NAME}", "", "/web"]
        p7012 = ["$${NOMAD_JOB_NAME}", "", "/metrics-VERSION"]
        p7013 = ["first", "twin", "/"]
        p7014 = ["second", "twin", "/"]
        p7015 = ["equal", "", "/"]
        p7016 = ["equal", "", "/"]
      }
      content {
        provider = "nomad"
        name     = service.value[0]
        port     = service.key
        tags     = ["${service.key}-$${NOMAD_ALLOC_INDEX}"]
        check {
          name     = service.value[1]
          type     = "http"
          path     = service.value[2]
          interval = "1s"
          timeout  = "1h"
        }
      }
    }
    dynamic "task" {
      for_each = ["p7017", "p7018"]
      labels   = [task.value]
      content {
        driver = "raw_exec"
        config {
          command = "/bin/sleep"
          args    = ["1h"]
        }
        env { NAME = "worker" }
        service {
          provider = "nomad"
          name     = "$${NAME}"
          port     = task.value
          check {
            type     = "http"
            path     = "/${task.value}"
            interval = "1s"
            timeout  = "1h"
          }
        }
        resources {
          cpu    = 10
          memory = 10
        }
      }
    }
  }
}`

// testBlocks lets single checks of one allocation fail, and updates its job in place.
func (m *imports) testBlocks(t *testing.T) {
	m = &imports{controlPlane: &controlPlane{testbed: &testbed{t: t}, kube: m.kube, nomad: m.nomad}}
	var failing sync.Map
	server := http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, fails := failing.Load(r.URL.Path); fails {
			w.WriteHeader(http.StatusInternalServerError)
		}
	})}
	defer server.Close()
	for port := 7011; port < 7019; port++ {
		l, err := net.Listen("tcp", fmt.Sprint(":", port))
		harness.Must(t, err)
		go func() { _ = server.Serve(l) }()
	}
	m.register(strings.Replace(blocksJob, "VERSION", "1", 1))
	for _, name := range []string{"shop", "worker", "first", "second", "equal"} {
		m.create("of-"+name, nomadimport.AnnotationImport, "team/"+name)
	}
	m.create("of-tag", nomadimport.AnnotationImport, "team/shop", nomadimport.AnnotationTag, "p7011-0")
	m.await("of-shop", 7011, 7012)
	m.await("of-worker", 7017, 7018)

	failing.Store("/metrics-1", true)
	failing.Store("/p7018", true)
	m.await("of-shop", 7011)
	m.await("of-worker", 7017)
	m.await("of-tag", 7011)
	m.await("of-first", 7013)
	m.awaitEvent("of-second", "give the check a new name")
	m.await("of-second", 7014)
	m.awaitEvent("of-equal", "cannot be told apart")
	m.await("of-equal", 7015, 7016)

	failing.Store("/web", true)
	m.register(strings.Replace(blocksJob, "VERSION", "2", 1))
	m.await("of-shop", 7012)
	allocations, _, err := m.nomad.Jobs().Allocations("shop", true, nil)
	if err != nil || len(allocations) != 1 {
		t.Errorf("got %d allocations and the error %v, want an update in place", len(allocations), err)
	}
	_, _, err = m.nomad.Jobs().Deregister("shop", false, nil)
	harness.Must(t, err)
}
