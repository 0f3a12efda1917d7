package prove

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// faultyNomad returns a nomad program with the [faults]. Its server listens on another port, and a proxy takes its
// place. Its clients run the scripts of [atNextStart].
func (r *run) faultyNomad() string {
	port := filepath.Join(r.slot.Home, "port.hcl")
	must(r.t, os.WriteFile(port, fmt.Appendf(nil, "ports {\n  http = %d\n}\n", r.slot.Port(0)), 0o644))
	p := &proxy{run: r, seen: map[string]*api.Allocation{}}
	server := &http.Server{Handler: p}
	r.t.Cleanup(func() { _ = server.Close() })
	go func() {
		// The cluster first checks that its ports are free.
		for timeutil.Sleep(r.t.Context(), 20*time.Millisecond) {
			if _, err := os.Stat(port + ".used"); err != nil {
				continue
			}
			if l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", r.slot.Ports.NomadHTTP)); err == nil {
				_ = server.Serve(l) // ends with the test
			}
		}
	}()
	return r.wrap(fmt.Sprintf(`next=%s/${2##*/}.next
case "$2" in
*/nomad) touch %s.used; set -- "$@" -config=%[2]s ;;
*/client-*) [ ! -e $next ] || { DOCKER_HOST=unix:///var/run/docker.sock sh -x $next; rm $next; } ;;
esac`, r.slot.Home, port))
}

// victim is the allocation of a probe that has a fault.
type victim struct {
	*run
	*api.Allocation
	machine *devcluster.Machine
}

type proxy struct {
	*run
	mu sync.Mutex
	// seen has each allocation that somebody has read, by its ID. Once it runs, it stays as it is.
	seen map[string]*api.Allocation
}

// faultOf returns the fault for a job, which has the name of a probe, or that of its pod.
func faultOf(job *api.Job) fault {
	name := *job.ID
	if job.Name != nil {
		name = path.Base(*job.Name)
	}
	for probe, f := range faults {
		if strings.EqualFold(strings.ReplaceAll(probe, " ", "-"), name) {
			return f
		}
	}
	return fault{}
}

// aboutAllocation matches the paths of those requests for an allocation that are no streams.
var aboutAllocation = regexp.MustCompile(`^/v1/(?:client/)?allocation/([0-9a-f-]{36})(/stop|/restart|/signal)?$`)

func (p *proxy) ServeHTTP(w http.ResponseWriter, q *http.Request) {
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: p.slot.Address(0)})
	forward.FlushInterval, forward.ErrorLog = -1, log.New(io.Discard, "", 0)
	m := aboutAllocation.FindStringSubmatch(q.URL.Path)
	registers := q.Method != http.MethodGet && (q.URL.Path == "/v1/jobs" || strings.HasSuffix(q.URL.Path, "/plan"))
	if m == nil && !registers {
		forward.ServeHTTP(w, q)
		return
	}
	body, _ := io.ReadAll(q.Body) // Nomad refuses an incomplete one
	var f fault
	if registers {
		f, body = changeJob(body)
	} else if m[2] != "" {
		f = p.act(m[1], m[2])
		body = []byte(strings.NewReplacer(f.request...).Replace(string(body)))
	}
	q.Body, q.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	q.Header.Del("Accept-Encoding")
	forward.ModifyResponse = func(answer *http.Response) error {
		body, err := io.ReadAll(answer.Body)
		var alloc api.Allocation
		if m != nil && json.Unmarshal(body, &alloc) == nil && alloc.Job != nil {
			f = p.see(&alloc)
		}
		answer.Body = io.NopCloser(strings.NewReader(strings.NewReplacer(f.answer...).Replace(string(body))))
		answer.Header.Del("Content-Length")
		return err
	}
	forward.ServeHTTP(w, q)
}

// changeJob applies a fault to the request that registers or plans a job.
func changeJob(body []byte) (fault, []byte) {
	var request api.JobRegisterRequest
	if json.Unmarshal(body, &request) != nil {
		return fault{}, body
	}
	f := faultOf(request.Job)
	if f.job != nil {
		f.job(request.Job, request.Job.TaskGroups[0])
		body, _ = json.Marshal(request) // it was JSON before
	}
	return f, body
}

// see returns the fault for an allocation that somebody is about to read.
func (p *proxy) see(alloc *api.Allocation) fault {
	p.mu.Lock()
	defer p.mu.Unlock()
	f, runs := faultOf(alloc.Job), func(a *api.Allocation) bool {
		return a != nil && a.ClientStatus == api.AllocClientStatusRunning
	}
	if !runs(p.seen[alloc.ID]) {
		if p.seen[alloc.ID] = alloc; runs(alloc) {
			p.hit(alloc, f.running)
		}
	}
	return f
}

// act returns the fault for a request that changes an allocation.
func (p *proxy) act(id, action string) fault {
	p.mu.Lock()
	defer p.mu.Unlock()
	alloc := p.seen[id]
	if alloc == nil {
		return fault{}
	}
	f := faultOf(alloc.Job)
	if action == "/stop" {
		p.hit(alloc, f.stopping)
	}
	return f
}

func (p *proxy) hit(alloc *api.Allocation, with func(victim) error) {
	if with == nil {
		return
	}
	v := victim{run: p.run, Allocation: alloc}
	c, err := devcluster.Open(p.dir)
	if err == nil {
		v.machine, err = c.Machine(alloc.NodeName)
	}
	if err == nil {
		err = with(v)
	}
	if err != nil {
		p.t.Errorf("the fault for %s: %v", *alloc.Job.Name, err)
	}
}
