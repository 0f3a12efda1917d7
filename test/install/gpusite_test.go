package install

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// gpuSite has two clients with NVIDIA's real runtime. Their device plugin and the driver's files are stand-ins.
type gpuSite struct{ *site }

// gpuModel is an item in the file of test/internal/gpuplugin.
type gpuModel struct {
	Name           string
	MemoryMiB      int
	IDs, Unhealthy []string
}

const (
	l4, a100, slice = "NVIDIA L4", "NVIDIA A100-SXM4-40GB", a100 + " MIG 1g.5gb"

	cudaImage, serverImage = "nvidia/cuda:12.8.1-base-ubuntu24.04", "vllm/vllm-openai:v0.11.0"
	// burstValues are those of docs/start/first-burst.md, with a shorter wait.
	burstValues = ` --set 'config.virtualNodes.0.limits={cpu: 64, memory: 256Gi, pods: 200}'` +
		` --set 'config.virtualNodes.0.burst={namespaceSelector: {matchLabels: {burst: enabled}}, after: 1s, home: {}}'`
)

func gpusOf(m *devcluster.Machine) []gpuModel {
	if m.Name == "client-1" {
		return []gpuModel{{Name: l4, MemoryMiB: 23034, IDs: []string{"GPU-l4-0", "GPU-l4-1", "GPU-l4-2", "GPU-l4-3"}}}
	}
	return []gpuModel{
		{Name: a100, MemoryMiB: 40960, IDs: []string{"GPU-a100-0"}},
		{Name: slice, MemoryMiB: 4864, IDs: []string{"MIG-a100-1-0", "MIG-a100-1-1"}},
	}
}

// driverFiles are mounted into each container with a device. That also gets a file of each device in /run/gpus, to which
// hold-gpus keeps adding the holder's name. The devices have NVIDIA's numbers, which Docker denies by default. Without a
// driver, an open that the cgroup allows fails for another reason.
var driverFiles = map[string]string{
	"nvidia-smi": "#!/bin/sh\n! head -c1 /dev/nvidia* 2>&1 | grep 'not permitted\\|No such file' && ls /run/gpus\n",
	"hold-gpus": "#!/bin/sh\ntrap 'exit 143' TERM\nuntil [ -e /tmp/done ]; do\n" +
		"for f in /run/gpus/*; do echo $1 >>$f; done; sleep 0.5\ndone\n",
}

func (s gpuSite) writeOn(t *testing.T, m *devcluster.Machine, path string, content any) {
	data, err := json.Marshal(content)
	must(t, err)
	s.shOn(t, m, fmt.Sprintf("mkdir -p $(dirname %[1]s); cat >%[1]s.new <<'END'\n%s\nEND\nmv %[1]s.new %[1]s", path, data))
}

// writeCDI describes the devices as nvidia-ctk does, with NVIDIA's real hook.
func (s gpuSite) writeCDI(t *testing.T, m *devcluster.Machine, models []gpuModel) {
	type object = map[string]any
	mount := func(from, to string) object {
		return object{"hostPath": from, "containerPath": to, "options": []string{"bind"}}
	}
	var devices, files []object
	for _, model := range models {
		for _, id := range model.IDs {
			n := len(devices)
			node := fmt.Sprint("/opt/driver/nvidia", n)
			s.shOn(t, m, fmt.Sprintf("touch %[1]s; chmod 666 %[1]s; rm -f %[2]s; mknod -m 666 %[2]s c 195 %[3]d",
				"/var/lib/gpus/"+id, node, n))
			devices = append(devices, object{"name": id, "containerEdits": object{
				"deviceNodes": []object{{"path": fmt.Sprint("/dev/nvidia", n), "hostPath": node}},
				"mounts":      []object{mount("/var/lib/gpus/"+id, "/run/gpus/"+id)},
			}})
		}
	}
	for name := range driverFiles {
		files = append(files, mount("/opt/driver/"+name, "/usr/bin/"+name))
	}
	s.writeOn(t, m, "/etc/cdi/nvidia.json", object{
		"cdiVersion": "0.5.0", "kind": "nvidia.com/gpu", "devices": devices, "containerEdits": object{
			"env": []string{"NVIDIA_VISIBLE_DEVICES=void"}, "mounts": files,
			"hooks": []object{{"hookName": "createContainer", "path": "/usr/bin/nvidia-cdi-hook", "args": []string{
				"nvidia-cdi-hook", "create-symlinks", "--link", "libcuda.so.1::/usr/lib/libcuda.so",
			}}},
		},
	})
}

// addGPUs sets the clients up as for Nomad's own GPU jobs. Nomad and Docker read that when the installation restarts them.
func (s gpuSite) addGPUs(t *testing.T) {
	for _, m := range s.Machines() {
		script := fmt.Sprintf(`cp %[1]s/nvidia/nvidia-* /usr/bin
			mkdir -p /etc/nvidia-container-runtime /var/lib/gpus /opt/driver /opt/plugins
			cp %[1]s/nvidia/gpuplugin /opt/plugins/nomad-device-nvidia
			printf 'plugin_dir = "/opt/plugins"\nplugin "nomad-device-nvidia" {}\n' >/etc/nomad.d/gpus.hcl
			printf '[nvidia-container-runtime]\nmode = "cdi"\n' >/etc/nvidia-container-runtime/config.toml
			echo '{"runtimes": {"nvidia": {"path": "nvidia-container-runtime"}}}' >/etc/docker/daemon.json
		`, testbed.Bin)
		for name, text := range driverFiles {
			script += fmt.Sprintf("cat >/opt/driver/%[1]s <<'END'\n%sEND\nchmod 755 /opt/driver/%[1]s\n", name, text)
		}
		s.shOn(t, m, script)
		s.writeOn(t, m, "/etc/gpus.json", gpusOf(m))
		s.writeCDI(t, m, gpusOf(m))
	}
}

// loadGPUImages replaces the example's images by busybox. Like them, the replacements ask for all GPUs.
func (s gpuSite) loadGPUImages(t *testing.T) {
	archive := t.TempDir() + "/image.tar"
	s.sh(t, "docker -H "+s.Machines()[0].DockerHost()+" save -o "+archive+" busybox:1.36")
	base, err := tarball.ImageFromPath(archive, nil)
	must(t, err)
	const serve = `echo start >>$HF_HOME/starts; mkdir /tmp/www; touch /tmp/www/health; httpd -p 8000 -h /tmp/www
		exec hold-gpus $(hostname)`
	for name, entrypoint := range map[string][]string{cudaImage: nil, serverImage: {"sh", "-ec", serve}} {
		image, err := mutate.Config(base, v1.Config{Entrypoint: entrypoint, Env: []string{
			"PATH=/usr/bin:/bin", "NVIDIA_VISIBLE_DEVICES=all", "CUDA_VERSION=12.8.1",
		}})
		must(t, err)
		must(t, tarball.WriteToFile(archive+".new", tag(t, name), image))
		must(t, s.LoadImages(t.Context(), archive+".new"))
	}
}

// runGPUJob starts a job of the user, and returns the ID of its device.
func (s gpuSite) runGPUJob(t *testing.T, name, model, runtime string) string {
	s.submitGPUJob(t, name, model, runtime)
	return s.deviceOfJob(t, name)
}

// submitGPUJob submits a job of the user. changes are pairs of a text in its file and the replacement.
func (s gpuSite) submitGPUJob(t *testing.T, name, model, runtime string, changes ...string) {
	text, err := os.ReadFile(s.chart("gpu.nomad.hcl"))
	must(t, err)
	job := strings.NewReplacer(append(changes, "NAME", name, "MODEL", model, "RUNTIME", runtime)...).Replace(string(text))
	s.sh(t, "nomad job run -detach - <<'END'\n"+job+"END")
}

func (s gpuSite) deviceOfJob(t *testing.T, name string) string {
	return s.expect(t, "nomad alloc exec -i=false -job "+name+" nvidia-smi", `^(GPU|MIG)-\S+$`)
}

// gpuPod returns the spec of a pod whose container holds its devices. more has further fields of the spec.
func gpuPod(limits, more string) string {
	return `{` + more + ` terminationGracePeriodSeconds: 5, containers: [{name: c, image: "` + cudaImage + `",
		command: [sh, -c, 'exec hold-gpus $(hostname)'], resources: {requests: {memory: 32Mi}, limits: {` + limits + `}}}]}`
}

func (s gpuSite) createPod(t *testing.T, namespace, name, spec string) {
	t.Helper()
	s.sh(t, applyPod(namespace, name, spec))
}

func applyPod(namespace, name, spec string) string {
	return fmt.Sprintf("kubectl -n %s apply -f - <<'END'\napiVersion: v1\nkind: Pod\nmetadata: {name: %s}\nspec: %s\nEND",
		namespace, name, strings.ReplaceAll(spec, "\t", " "))
}

// holders returns those of each device in their order. It fails if one has come back, which shows two at a time.
func (s gpuSite) holders(t *testing.T) map[string][]string {
	t.Helper()
	all := map[string][]string{}
	for _, m := range s.Machines() {
		for line := range strings.Lines(s.shOn(t, m, "cd /var/lib/gpus; for f in *; do echo $f $(uniq $f); done")) {
			words := strings.Fields(line)
			if all[words[0]] = words[1:]; len(slices.Compact(slices.Sorted(slices.Values(words)))) != len(words) {
				t.Errorf("a device has had two holders at a time: %s", line)
			}
		}
	}
	return all
}
