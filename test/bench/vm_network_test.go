package bench

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	// tapClass is the runtime of VMs that may have tap.
	tapClass        = "nomad-vm-tap"
	guestServerPort = 9000
)

// guestServer is the address of testdata/guestserver.
type guestServer string

// BenchmarkVMNetwork calls a server in two guests from their client. The networks tap and user take turns.
func BenchmarkVMNetwork(b *testing.B) {
	tc := cluster
	ns := tc.namespace(b)
	class := &nodev1.RuntimeClass{ObjectMeta: metav1.ObjectMeta{Name: tapClass}, Handler: tapClass}
	_, err := tc.kube.NodeV1().RuntimeClasses().Create(b.Context(), class, metav1.CreateOptions{})
	must(b, err)
	program := filepath.Join(b.TempDir(), "server")
	build := exec.Command("go", "build", "-ldflags=-s -w", "-o", program, "./testdata/guestserver")
	build.Env, build.Stderr = append(os.Environ(), "CGO_ENABLED=0", "GOARCH=amd64"), os.Stderr
	must(b, build.Run())
	servers := []guestServer{
		tc.startGuestServer(b, ns, translate.VMNetworkTap, program), tc.startGuestServer(b, ns, translate.VMNetworkUser, program),
	}
	const size = 32e6
	for _, load := range []struct {
		name                    string
		callers, each, up, down int
		amount                  float64
	}{
		{"MB/s into a guest", 1, 1, size, 1, size / 1e6},
		{"MB/s out of a guest", 1, 1, 0, size, size / 1e6},
		{"connections a second, 1 caller", 1, 200, 0, 1, 200},
		{"connections a second, 16 callers", 16, 32, 0, 1, 16 * 32},
		{"connections a second, 1,500 at once", 1500, 1, 0, 1, 1500},
	} {
		var rates [2][]float64
		var failed [2]int64
		for range *vmRounds {
			for i, s := range servers {
				start := time.Now()
				n := failures(load.callers, load.each, func() error { return s.call(load.up, load.down) })
				failed[i] += n
				done := load.amount * (1 - float64(n)/float64(load.callers*load.each))
				rates[i] = append(rates[i], done/time.Since(start).Seconds())
			}
		}
		result := func(i int) string {
			r := slices.Sorted(slices.Values(rates[i]))
			return fmt.Sprintf("%.0f (%.0f to %.0f), %d failed", r[len(r)/2], r[0], r[len(r)-1], failed[i])
		}
		report.Add(load.name, "tap: "+result(0), "user: "+result(1))
	}
	must(b, tc.removePods(b.Context(), ns))
}

// failures runs callers at the same time, of which each makes some calls.
func failures(callers, each int, call func() error) int64 {
	var failed atomic.Int64
	var all sync.WaitGroup
	for range callers {
		all.Go(func() {
			for range each {
				if call() != nil {
					failed.Add(1)
				}
			}
		})
	}
	all.Wait()
	return failed.Load()
}

// call sends and then receives a number of bytes, on a new connection.
func (s guestServer) call(up, down int) error {
	end := time.Now().Add(30 * time.Second)
	conn, err := (&net.Dialer{Deadline: end}).Dial("tcp", string(s))
	if err != nil {
		return err
	}
	defer conn.Close()
	_ = conn.SetDeadline(end) // if it fails, writing fails, too
	request := make([]byte, 8+up)
	binary.BigEndian.PutUint64(request, uint64(down))
	_, err = conn.Write(request)
	if err := cmp.Or(err, conn.(*net.TCPConn).CloseWrite()); err != nil {
		return err
	}
	_, err = io.CopyN(io.Discard, conn, int64(down))
	return err
}

func (tc *testCluster) startGuestServer(b *testing.B, ns, network, program string) guestServer {
	ctx, cancel := context.WithTimeout(b.Context(), vmTimeout)
	defer cancel()
	p, pods := vmPod(network), tc.kube.CoreV1().Pods(ns)
	p.Spec.RuntimeClassName, p.Annotations[translate.AnnotationVMNetwork] = new(tapClass), network
	c := &p.Spec.Containers[0]
	c.Ports[0].ContainerPort, c.Resources.Requests[corev1.ResourceMemory] = guestServerPort, resource.MustParse("256Mi")
	p, err := pods.Create(ctx, p, metav1.CreateOptions{})
	must(b, err)
	_, err = tc.pods.await(ctx, []*corev1.Pod{p})
	must(b, err)
	s := &streamPod{tc: tc}
	s.pod, err = pods.Get(ctx, p.Name, metav1.GetOptions{})
	must(b, err)
	s.rest, err = tc.RESTConfig()
	must(b, err)
	must(b, poll(ctx, vmTimeout, func(ctx context.Context) error { return s.podExec(ctx, []string{"true"}, nil, io.Discard) }))
	file, err := os.Open(program)
	must(b, err)
	defer file.Close()
	script := fmt.Sprintf("cat >/server; chmod +x /server; setsid /server :%d >/dev/console 2>&1 &", guestServerPort)
	must(b, s.podExec(ctx, []string{"sh", "-c", script}, file, io.Discard))
	server := guestServer(fmt.Sprint(s.pod.Status.PodIP, ":", guestServerPort))
	must(b, poll(ctx, vmTimeout, func(context.Context) error { return server.call(0, 1) }))
	return server
}
