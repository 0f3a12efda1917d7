package keeper

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod/vmparts"
)

// The guest's root is a tmpfs. The keeper mounts into it at shareDir. virtiofsd has only a read-only view, so the guest
// cannot replace a mount point.
const shareDir, viewDir = "/share", "/view"

// guestTools returns the files of the client that the guest gets, by their path there.
func guestTools(parts vmparts.Parts) map[string]string {
	tools := map[string]string{
		guestapi.Runc: parts.Runc, guestapi.Modprobe: parts.Modprobe,
		"/lib/modules/" + filepath.Base(parts.Modules): parts.Modules,
	}
	for _, program := range []string{parts.Runc, parts.Modprobe} {
		out, _ := exec.Command("ldd", program).Output() // fails for a static program
		for word := range strings.FieldsSeq(string(out)) {
			if filepath.IsAbs(word) {
				tools["/lib/"+filepath.Base(word)] = word
			}
		}
	}
	return tools
}

func makeShare(tools map[string]string) error {
	err := errors.Join(os.Mkdir(shareDir, 0o755),
		unix.Mount("tmpfs", shareDir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=0755"))
	for _, dir := range []string{"/dev", "/proc", "/run", "/sys", "/tmp", guestapi.MountsDir} {
		err = errors.Join(err, os.Mkdir(shareDir+dir, 0o755))
	}
	// Each distribution's loader finds the libraries through one of these.
	err = errors.Join(err, os.Symlink("lib", shareDir+"/lib64"), os.Symlink(".", shareDir+"/usr"))
	for at, from := range tools {
		err = errors.Join(err, bind(from, shareDir+at, 0), unix.Mount("", shareDir+at, "", readOnly, ""))
	}
	return errors.Join(err, unix.Mount("", shareDir, "", unix.MS_SHARED, ""), bind(shareDir, viewDir, unix.MS_REC),
		unix.Mount("", viewDir, "", readOnly, ""))
}

// readOnly changes a bind mount.
const readOnly = unix.MS_REMOUNT | unix.MS_BIND | unix.MS_RDONLY | unix.MS_NOSUID | unix.MS_NODEV

// export shows a source to the guest with the flags of its mounts, unless the name exists. It returns the path there.
func export(source, name string) (string, error) {
	at := filepath.Join(guestapi.MountsDir, name)
	if _, err := os.Lstat(shareDir + at); err == nil {
		return at, nil
	}
	err := bind(source, shareDir+at, unix.MS_REC)
	if err != nil {
		detach(shareDir + at)
	}
	return at, err
}
