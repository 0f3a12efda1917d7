package podruntime

import (
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// A helper is this program in the place of a container's own: the sleeper, a stand-in, or [endCommand]. It runs where
// the pod may not. So it gets nothing from the image or the pod, and no privileges.

const (
	helperProgram = runtimespec.StagingDir + "program"
	nobody        = 65534
)

// keep removes all other fields, including those that a later Docker adds.
func (o object) keep(fields ...string) {
	maps.DeleteFunc(o, func(key string, _ json.RawMessage) bool { return !slices.Contains(fields, key) })
}

// becomeHelper writes the specification of a helper with the given arguments. files are mounts of single files.
func (c *call) becomeHelper(spec, process object, files []mount, args ...string) error {
	memory, processes := c.isolation.helperNeeds()
	return c.writeHelper(spec, process, files, memory, processes, args...)
}

// helperProcess makes a process that of a helper.
func helperProcess(process object, args ...string) error {
	process.keep("terminal", "consoleSize", "oomScoreAdj", "apparmorProfile", "selinuxLabel")
	return errors.Join(
		process.set("args", append([]string{helperProgram}, args...)), process.set("cwd", "/"),
		process.set("env", []string{"GOMAXPROCS=1"}), process.set("user", map[string]int{"uid": nobody, "gid": nobody}),
		process.set("capabilities", object{}), process.set("noNewPrivileges", true),
	)
}

func (c *call) writeHelper(spec, process object, files []mount, memory, processes int64, args ...string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	files = append(files, bind(self, helperProgram, true))
	root, err := c.emptyRoot(files)
	if err != nil {
		return err
	}
	linux := object{}
	var old []namespace
	if err := errors.Join(spec.get("linux", &linux), linux.get("namespaces", &old)); err != nil {
		return err
	}
	remapped := linux["uidMappings"] != nil // the pod's own user namespace could not reach the helper's root
	keeps := func(n namespace) bool { return n.Type == "user" && remapped || n.Type == "cgroup" }
	namespaces := append(slices.DeleteFunc(old, func(n namespace) bool { return !keeps(n) }),
		[]namespace{{Type: "mount"}, {Type: "pid"}, {Type: "network"}, {Type: "ipc"}, {Type: "uts"}}...)
	spec.keep("ociVersion")
	linux.keep("cgroupsPath", "resources", "seccomp", "maskedPaths", "readonlyPaths", "mountLabel", "uidMappings",
		"gidMappings")
	c.next = "runc" // no GPU
	if err := errors.Join(
		helperProcess(process, args...), spec.set("process", process), c.leavePodCgroup(linux),
		linux.set("namespaces", namespaces), limitHelper(linux, memory, processes), spec.set("linux", linux),
		spec.set("root", map[string]any{"path": root, "readonly": true}),
		spec.set("mounts", append([]mount{
			{Destination: "/proc", Type: "proc", Source: "proc", Options: []string{"nosuid", "noexec", "nodev"}},
			{Destination: "/dev", Type: "tmpfs", Source: "tmpfs", Options: []string{"nosuid", "mode=755", "size=64k"}},
			{Destination: "/dev/pts", Type: "devpts", Source: "devpts", // for a container with a terminal
				Options: []string{"nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620"}},
		}, files...)),
	); err != nil {
		return err
	}
	return spec.write(filepath.Join(c.bundle, specFile))
}

// emptyRoot creates a root file system that has only mount points. containerd deletes it with the bundle.
func (c *call) emptyRoot(files []mount) (root string, err error) {
	root = filepath.Join(c.bundle, "helper")
	for _, dir := range []string{"", "proc", "dev", runtimespec.StagingDir} {
		dir = filepath.Join(root, dir)
		err = errors.Join(err, os.MkdirAll(dir, 0o755), os.Chmod(dir, 0o755)) // MkdirAll applies the umask
	}
	for _, m := range files {
		err = errors.Join(err, os.WriteFile(filepath.Join(root, m.Destination), nil, 0o644))
	}
	if err != nil {
		return "", err
	}
	// runc refuses links in this path. If dockerd starts containerd itself, bundles are below the link /var/run.
	return filepath.EvalSymlinks(root)
}
