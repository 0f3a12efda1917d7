package burst

import (
	"archive/tar"
	"bytes"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// TestParity runs the same pods on the kubelet and on Nomad, and compares what their processes see.
// docs/pods/differences.md must list each difference.
//
//test:lane test-burst-short
func TestParity(t *testing.T) {
	s := newScene(t)
	s.configure(func(n *config.VirtualNode) { n.HostAccess.HostNetwork = true })
	s.loadParityImages()
	s.apply("v1", "ConfigMap", "files", "data: {key: value}")
	s.apply("v1", "Secret", "files", "stringData: {key: value}")
	var specs map[string]corev1.PodSpec
	s.must(yaml.UnmarshalStrict([]byte(s.fileText("testdata/parity/pods.yaml")), &specs))
	for app, spec := range specs {
		s.parityPod(app, home, spec.DeepCopy())
		s.parityPod(app, virtual, spec.DeepCopy())
	}
	listed, unlisted := s.listedDifferences(), map[string][]string{}
	for app, spec := range specs {
		s.awaitReady(app, 1, 1)
		for _, c := range spec.Containers {
			want, got := s.look(app, home, c.Name), s.look(app, virtual, c.Name)
			for process := range want {
				if address := got[process]["address eth0 inet6"]; address != "" {
					t.Errorf("%s/%s has the IPv6 address %s on Nomad", app, c.Name, address)
				}
				for fact := range sets.KeySet(want[process]).Union(sets.KeySet(got[process])) {
					w, g := want[process][fact], got[process][fact]
					if w != g && !listed.MatchString(fact) && !listed.MatchString(fact+" in "+app+"/"+c.Name) {
						text := fact + ": kubelet [" + w + "], Nomad [" + g + "]"
						unlisted[text] = append(unlisted[text], app+"/"+c.Name+"/"+process)
					}
				}
			}
		}
	}
	for _, text := range slices.Sorted(maps.Keys(unlisted)) {
		t.Errorf("%s in %d processes: %s", text, len(unlisted[text]), unlisted[text])
	}
}

func (s *scene) fileText(path string) string {
	data, err := os.ReadFile(path)
	s.must(err)
	return string(data)
}

// listedDifferences matches the facts in the first column of the documentation's table.
func (s *scene) listedDifferences() *regexp.Regexp {
	_, section, _ := strings.Cut(s.fileText(root+"/docs/pods/differences.md"), "\n## What a process sees\n")
	var facts []string
	for _, cell := range regexp.MustCompile(`(?m)^\|[^|]*`).FindAllString(section, -1) {
		for _, fact := range regexp.MustCompile("`(.*?)`").FindAllStringSubmatch(cell, -1) {
			facts = append(facts, regexp.QuoteMeta(fact[1]))
		}
	}
	patterns := strings.NewReplacer(`\*`, ".*", `\{`, "(", ",", "|", `\}`, ")")
	return regexp.MustCompile("^(" + patterns.Replace(strings.Join(facts, "|")) + ")$")
}

const parityRepository = "example.test/parity:"

func (s *scene) parityPod(app, node string, spec *corev1.PodSpec) {
	spec.NodeName, spec.Hostname, spec.TerminationGracePeriodSeconds = node, app, new(int64(1))
	for i := range spec.Containers {
		c := &spec.Containers[i]
		c.Image = parityRepository + c.Image
		c.Command = []string{"/bin/sh", "-c", ". /look.sh; trap exit TERM; sleep 3600 & wait"}
		c.Resources = corev1.ResourceRequirements{
			Requests: corev1.ResourceList{"cpu": resource.MustParse("50m"), "memory": resource.MustParse("32Mi")},
			Limits:   corev1.ResourceList{"cpu": resource.MustParse("1"), "memory": resource.MustParse("64Mi")},
		}
	}
	_, err := kube.CoreV1().Pods(s.ns).Create(s.Context(), &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: app + "-" + node, Labels: map[string]string{"app": app}}, Spec: *spec,
	}, metav1.CreateOptions{})
	s.must(err)
}

// ofMachine reports whether a fact of a pod with hostNetwork only describes the machine's network. The kubelet has
// another one than Nomad. That is not so for the sysctls that container engines set.
func ofMachine(fact string) bool {
	engines := []string{"somaxconn", "ip_unprivileged_port_start", "ping_group_range", "ip_local_port_range"}
	return strings.HasPrefix(fact, "address ") ||
		strings.HasPrefix(fact, "sysctl net/") && !slices.Contains(engines, filepath.Base(fact))
}

// look returns the facts of look.sh, for a container's main process and for a command in it.
func (s *scene) look(app, node, container string) map[string]map[string]string {
	pod, err := podCache.Pods(s.ns).Get(app + "-" + node)
	s.must(err)
	var log []byte
	s.await("the log of "+pod.Name+" is complete", func() bool {
		log, _ = kube.CoreV1().Pods(s.ns).GetLogs(pod.Name, &corev1.PodLogOptions{Container: container}).DoRaw(s.Context())
		return bytes.Contains(log, []byte("\nend="))
	})
	parse := func(text string) map[string]string {
		if !pod.Spec.HostNetwork {
			text = strings.ReplaceAll(text, pod.Status.PodIP+"\t", "POD_IP\t")
		}
		facts := map[string]string{}
		for line := range strings.Lines(text) {
			fact, value, ok := strings.Cut(line, "=")
			if !ok {
				s.Errorf("look.sh in %s/%s: %s", pod.Name, container, line)
			}
			if !pod.Spec.HostNetwork || !ofMachine(fact) {
				facts[fact] += strconv.Quote(strings.TrimSpace(value))
			}
		}
		return facts
	}
	main := parse(string(log))
	// The kubelet empties this file for a moment when it starts the next container.
	delete(main, "file /etc/hosts")
	delete(main, "mode /etc/hosts")
	return map[string]map[string]string{
		"main": main, "exec": parse(s.kubectl("exec", pod.Name, "-c", container, "--", "/bin/sh", "/look.sh")),
	}
}

// loadParityImages creates images with different users. The image "bare" has no list of users, and no environment.
func (s *scene) loadParityImages() {
	busybox, err := devcluster.StaticBusybox()
	s.must(err)
	programs := s.textLayer(map[string]string{
		"bin/": "", "bin/sh": s.fileText(busybox), "look.sh": s.fileText("testdata/parity/look.sh"),
	}, "awk", "cat", "grep", "ip", "sed", "sleep", "stat", "tr")
	users := s.textLayer(map[string]string{
		"etc/": "", "v/": "", "v/image/": "", "v/image/file": "text",
		"etc/passwd": "root:x:0:0::/root:/bin/sh\napp:x:1000:1000::/home/app:/bin/sh\n",
		"etc/group":  "root:x:0:root\nwheel:x:10:root\nstaff:x:50:\nssl-cert:x:101:other,app\napp:x:1000:app\n",
	})
	env := []string{"PATH=/bin", "FROM_IMAGE=image"}
	images := map[name.Tag]v1.Image{}
	for tag, c := range map[string]v1.Config{
		"root":  {Env: env},
		"named": {Env: env, User: "app", Volumes: map[string]struct{}{"/v/image": {}}},
		"pair":  {Env: env, User: "app:staff", WorkingDir: "/work"},
		"bare":  {User: "65532"},
	} {
		layers := []v1.Layer{programs}
		if tag != "bare" {
			layers = append(layers, users)
		}
		image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{
			OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"}, Config: c,
		})
		s.must(err)
		ref, err := name.NewTag(parityRepository + tag)
		s.must(err)
		images[ref], err = mutate.AppendLayers(image, layers...)
		s.must(err)
	}
	archive := filepath.Join(s.TempDir(), "images.tar")
	s.must(tarball.MultiWriteToFile(archive, images))
	s.must(cluster.LoadImages(s.Context(), archive))
}

// textLayer returns a layer with files and directories, and with a link to /bin/sh for each applet of busybox.
func (s *scene) textLayer(files map[string]string, applets ...string) v1.Layer {
	var layer bytes.Buffer
	w := tar.NewWriter(&layer)
	for _, path := range slices.Sorted(maps.Keys(files)) {
		s.must(w.WriteHeader(&tar.Header{Name: path, Mode: 0o755, Size: int64(len(files[path]))}))
		_, err := w.Write([]byte(files[path]))
		s.must(err)
	}
	for _, applet := range applets {
		s.must(w.WriteHeader(&tar.Header{Typeflag: tar.TypeSymlink, Name: "bin/" + applet, Linkname: "sh"}))
	}
	s.must(w.Close())
	return static.NewLayer(layer.Bytes(), types.DockerUncompressedLayer)
}
