package podruntime

import (
	"errors"
	"io/fs"
	"os"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// hostsFile is the container's /etc/hosts in the directory of its task. In the bundle, the container could fill /run.
const hostsFile = "local/.k8s/hosts"

// writeTaskFile resets a file that an earlier run of the container may have changed.
func writeTaskFile(task, name, text string, mode fs.FileMode) error {
	f, err := safedir.OpenFile(task, name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Chown(0, 0), f.Chmod(mode), f.Close())
}

// messageFile returns the path of a container's termination message on the client, or "" if it has none. The container
// writes the file, and the runtime reads it after the exit.
func messageFile(want *runtimespec.Container, docker []mount) string {
	task := taskDir(docker)
	if want.Message == "" || task == "" {
		return ""
	}
	return task + "/" + runtimespec.MessageFile
}

// taskOf returns the task's directory in the result of [messageFile].
func taskOf(file string) string { return strings.TrimSuffix(file, runtimespec.MessageFile) }

func writeMessage(file, text string) error {
	return writeTaskFile(taskOf(file), runtimespec.MessageFile, text, 0o666)
}

// readMessage returns the end of the file, or "" if there is no file.
func readMessage(file string) (string, error) {
	f, err := safedir.OpenFile(taskOf(file), runtimespec.MessageFile, os.O_RDONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	defer f.Close()
	return podruns.Message(safedir.Path(f), true) // nobody gets a lease for writing while the file is open
}
