package e2e

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A VM boots from an HTTPS server. Until the client trusts the certificate of the server, the pod waits with that
// error.
//
//test:lane e2e-long
func TestVirtualMachineFromHTTPS(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	data := ownImage(t, 1)
	web := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write(data)
	}))
	cert, certPEM := selfSignedCertificate(t)
	web.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}
	web.StartTLS()
	defer web.Close()
	p := create(t, kube, ns, vmPod("vm", fromDisk(web.URL+"/own.img",
		translate.AnnotationImageChecksum, fmt.Sprintf("sha256:%x", sha256.Sum256(data))), cpu("100m")))
	p = await(t, kube, p, 60*time.Second, "waiting because of the certificate", func(p *corev1.Pod) bool {
		w := status(p, "c").State.Waiting
		return w != nil && strings.Contains(w.Reason, "Pull") &&
			strings.Contains(w.Message, "certificate signed by unknown authority")
	})
	trusted := filepath.Join("/etc/ssl/certs", ns+".pem")
	t.Cleanup(func() { _ = os.Remove(trusted) })
	if err := os.WriteFile(trusted, certPEM, 0o644); err != nil {
		t.Fatal(err)
	}
	p = await(t, kube, p, 180*time.Second, "ready", ready)
	remove(t, kube, p, nil)
	awaitGone(t, kube, p, 60*time.Second)
}

// A pod gets an image from a private registry only with its imagePullSecrets.
//
//test:lane e2e-heavy test-docker
func TestPrivateRegistry(t *testing.T) {
	t.Parallel()
	t.Run("VM", func(t *testing.T) {
		testPrivateRegistry(t, "disk/own.img", ownImage(t, 2), func(name, image string) *corev1.Pod {
			return vmPod(name, fromDisk(image), cpu("100m"))
		})
	})
	t.Run("container", func(t *testing.T) {
		path, err := devcluster.StaticBusybox()
		must(t, err)
		program, err := os.ReadFile(path)
		must(t, err)
		testPrivateRegistry(t, "sleep", program, func(name, image string) *corev1.Pod {
			return pod(name, "", func(p *corev1.Pod) {
				p.Spec.Containers[0].Image, p.Spec.Containers[0].Command = image, []string{"/sleep", "600"}
			})
		})
	})
}

// testPrivateRegistry runs a pod whose image has one file.
func testPrivateRegistry(t *testing.T, path string, data []byte, newPod func(name, image string) *corev1.Pod) {
	ns := namespace(t, kube)
	const user, password = "puller", "open-sesame-42"
	store := registry.New()
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if u, p, _ := r.BasicAuth(); u != user || p != password {
			w.Header().Set("WWW-Authenticate", `Basic realm="disks"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		store.ServeHTTP(w, r)
	}))
	defer web.Close()
	host := strings.TrimPrefix(web.URL, "http://")
	image := host + "/disks/" + ns + ":1"
	push(t, store, "disks/"+ns, map[string][]byte{path: data})
	t.Cleanup(func() { _ = cluster.RemoveImage(context.Background(), image) })

	without := create(t, kube, ns, newPod("without", image))
	await(t, kube, without, 60*time.Second, "waiting because it has no credentials", func(p *corev1.Pod) bool {
		w := status(p, "c").State.Waiting
		return w != nil && strings.Contains(w.Reason, "Pull") && strings.Contains(w.Message, "no basic auth credentials")
	})
	remove(t, kube, without, nil)
	awaitGone(t, kube, without, 30*time.Second)

	config := fmt.Sprintf(`{"auths": {%q: {"username": %q, "password": %q}}}`, host, user, password)
	if _, err := kube.CoreV1().Secrets(ns).Create(t.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "disks"}, Type: corev1.SecretTypeDockerConfigJson,
		StringData: map[string]string{corev1.DockerConfigJsonKey: config},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	p := newPod("with", image)
	p.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: "disks"}}
	p = await(t, kube, create(t, kube, ns, p), 180*time.Second, "ready", ready)
	job, _, err := nomad.Jobs().Info(jobID(cluster, p), nil)
	if err != nil || strings.Contains(toJSON(t, job), password) {
		t.Errorf("want a job without the password (error: %v)", err)
	}
	if out := kubectl(t, "-n", ns, "events"); strings.Contains(out, password) {
		t.Errorf("the events contain the password: %s", out)
	}
	remove(t, kube, p, nil)
	awaitGone(t, kube, p, 60*time.Second)
}

// ownImage returns the disk of the demo VM with another disk signature, so that no other test has it in the cache.
func ownImage(t *testing.T, mark byte) []byte {
	t.Helper()
	data, err := os.ReadFile(devcluster.VMImagePath)
	if err != nil {
		t.Fatal(err)
	}
	data[441] += mark
	return data
}

// push pushes a container image with these files, whose keys are paths, to a registry. Its tag is 1.
func push(t *testing.T, store http.Handler, repository string, files map[string][]byte) {
	t.Helper()
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	for path, data := range files {
		header := &tar.Header{Name: path, Typeflag: tar.TypeReg, Mode: 0o555, Size: int64(len(data))}
		if err := w.WriteHeader(header); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write(data); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(buf.Bytes())), nil
	})
	if err != nil {
		t.Fatal(err)
	}
	// The entrypoint does not exist. So a VM fails if the agent starts a container of its disk image.
	img, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: "amd64", Config: v1.Config{
		Entrypoint: []string{"/missing"}, Healthcheck: &v1.HealthConfig{Test: []string{"CMD", "/missing"}},
	}})
	if err == nil {
		img, err = mutate.AppendLayers(img, layer)
	}
	var manifest, config []byte
	if err == nil {
		manifest, err = img.RawManifest()
	}
	if err == nil {
		config, err = img.RawConfigFile()
	}
	if err != nil {
		t.Fatal(err)
	}
	put := func(method, path string, body io.Reader) {
		t.Helper()
		r, response := httptest.NewRequest(method, "/v2/"+repository+path, body), httptest.NewRecorder()
		r.Header.Set("Content-Type", string(types.DockerManifestSchema2))
		if store.ServeHTTP(response, r); response.Code != http.StatusCreated {
			t.Fatalf("%s %s: %d %s", method, path, response.Code, response.Body)
		}
	}
	digest, err := layer.Digest()
	if err != nil {
		t.Fatal(err)
	}
	blob, err := layer.Compressed()
	if err != nil {
		t.Fatal(err)
	}
	defer blob.Close()
	put(http.MethodPost, "/blobs/uploads/?digest="+digest.String(), blob)
	put(http.MethodPost, fmt.Sprintf("/blobs/uploads/?digest=sha256:%x", sha256.Sum256(config)), bytes.NewReader(config))
	put(http.MethodPut, "/manifests/1", bytes.NewReader(manifest))
}

// selfSignedCertificate returns a certificate for a server at 127.0.0.1, also in PEM format.
func selfSignedCertificate(t *testing.T) (cert tls.Certificate, certPEM []byte) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: "images"},
		NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}, &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "images"}}, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	certPEM = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, certPEM
}
