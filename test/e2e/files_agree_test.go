package e2e

import (
	"archive/tar"
	"bytes"
	"context"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	corev1 "k8s.io/api/core/v1"
)

var filesSeed = flag.Uint64("files-seed", 1, "the seed of TestFilesAgree")

// fileDifferences match the lines of testdata/fileops in which a class may differ from runc. Each is on the page
// docs/pods/kernel-files.md.
var fileDifferences = map[string][]string{
	"sandbox": {
		`/\w+ (O_TMPFILE|RENAME_EXCHANGE|FALLOC_FL_PUNCH_HOLE|copy_file_range|RWF_APPEND): fails`,
		`/(image|own|claim) (RENAME_NOREPLACE|a lock through a hard link): fails`,
		`/(shared|memory) a rename to its own hard link: fails`,
		`/claim/(containers|pods) (appends at once|whole appends|flock|fcntl): fails`,
	},
	"vm-pod": {
		`/(image|own|shared|claim) O_TMPFILE: fails`, `/claim/pods (whole appends|stores to one page|flock|fcntl): fails`,
		`/claim/pods .*: is late`,
	},
}

// The same random operations on files have the same results with runc, in a sandbox and in a VM pod, and leave the same
// files on the client. Two writers keep each other's data. They have the annotation without which they
// would be refused.
//
//test:lane default test-vm-pods
func TestFilesAgree(t *testing.T) {
	t.Parallel()
	rounds, classes := 20, map[string]option{"runc": func(*corev1.Pod) {}, "sandbox": sandboxed}
	if *vmPods {
		rounds, classes["vm-pod"] = 200, ownKernel
	}
	image, pods := fileopsImage(t, rounds), map[string][]*corev1.Pod{}
	for name, class := range classes {
		pods[name] = createFileops(t, image, rounds, class)
	}
	want := fileResults(t, pods["runc"])
	if len(want) < 6*rounds || slices.Contains(slices.Collect(maps.Values(want)), "fails") {
		t.Fatalf("with runc, the results are %.2000q", want)
	}
	delete(pods, "runc")
	for name, pair := range pods {
		got, named := fileResults(t, pair), regexp.MustCompile(`^(`+strings.Join(fileDifferences[name], "|")+`)$`)
		for _, topic := range slices.Sorted(maps.Keys(want)) {
			if got[topic] == want[topic] {
				continue
			} else if line := topic + ": " + got[topic]; named.MatchString(line) {
				t.Log(name, line)
			} else {
				t.Errorf("%s, seed %d, %s:\n got %s\nwant %s", name, *filesSeed, topic, got[topic], want[topic])
			}
		}
	}
}

// fileopsImage returns an image with the program, and with files for its rounds.
func fileopsImage(t *testing.T, rounds int) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "fileops")
	build := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", "-o", path, "./testdata/fileops")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	program, err := os.ReadFile(path)
	must(t, err)
	files := fstest.MapFS{"fileops": {Data: program, Mode: 0o755}}
	for n := range rounds {
		for _, name := range []string{"a", "b"} {
			files[fmt.Sprintf("image/round-%d/%s", n, name)] = &fstest.MapFile{Data: bytes.Repeat([]byte(name), 5000), Mode: 0o644}
		}
	}
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	must(t, w.AddFS(files))
	must(t, w.Close())
	const name = "fileops.example.org/fileops:1"
	must(t, cluster.ImportImage(t.Context(), name, &archive))
	t.Cleanup(func() { _ = cluster.RemoveImage(context.Background(), name) }) // fails if a pod still uses it
	return name
}

// createFileops creates a pod that works alone and then with two containers, and a second pod on its claim. The kernel
// of a sandbox holds the volume shared, and that of a VM pod the volume memory.
func createFileops(t *testing.T, image string, rounds int, class option) []*corev1.Pod {
	t.Helper()
	ns := namespace(t, kube)
	createClaim(t, ns, newClaim("data", "64Mi"))
	run := func(name, args string, volumes ...string) corev1.Container {
		c := corev1.Container{Name: name, Image: image, Command: strings.Fields("/fileops " + args), Resources: memoryLimit("96Mi")}
		c.VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/claim"}}
		for _, v := range volumes {
			c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: v, MountPath: "/" + v})
		}
		return c
	}
	both, other := pod("both", "", class, mountClaim("data"), separateFiles), pod("other", "", class, mountClaim("data"))
	memory := emptyDir("memory")
	memory.EmptyDir.Medium = corev1.StorageMediumMemory
	both.Spec.Volumes = append(both.Spec.Volumes, emptyDir("own"), emptyDir("shared"), memory)
	both.Spec.InitContainers = []corev1.Container{
		run("alone", fmt.Sprint("alone ", *filesSeed, " ", rounds, " /image /own /shared /memory /claim"), "own", "shared", "memory"),
	}
	both.Spec.Containers = []corev1.Container{
		run("first", "first /shared /memory /claim/containers /claim/pods", "shared", "memory"),
		run("second", "second /shared /memory /claim/containers", "shared", "memory"),
	}
	// The second container has the claim under another name.
	both.Spec.Volumes = append(both.Spec.Volumes, corev1.Volume{Name: "again", VolumeSource: both.Spec.Volumes[0].VolumeSource})
	both.Spec.Containers[1].VolumeMounts[0].Name = "again"
	other.Spec.Containers = []corev1.Container{run("second", "second /claim/pods")}
	return []*corev1.Pod{create(t, kube, ns, both), create(t, kube, ns, other)}
}

// fileResults returns the result of each topic, and what each round has left in the claim.
func fileResults(t *testing.T, pods []*corev1.Pod) map[string]string {
	t.Helper()
	results := map[string]string{}
	for _, p := range pods {
		await(t, kube, p, kernelStart, "succeeded", phase(corev1.PodSucceeded))
		for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
			for line := range strings.Lines(logs(t, kube, p, &corev1.PodLogOptions{Container: c.Name})) {
				if topic, result, _ := strings.Cut(strings.TrimSpace(line), ": "); results[topic] == "" ||
					results[topic] != "fails" && result != "holds" { // the worse of two writers

					results[topic] = result
				}
			}
		}
	}
	_, dir := volumeOf(t, pods[0].Namespace, "data")
	for entry := range strings.SplitSeq(onClientMachine(t, `cd "$1"; cksum round-*/* | sed 's/$/;/'`, dir), "; ") {
		sum, round, _ := strings.Cut(entry, " round-")
		round, name, _ := strings.Cut(round, "/")
		results["the client's round "+round] += name + " has " + sum + " "
	}
	return results
}
