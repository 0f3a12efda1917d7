package vmparts

import (
	"cmp"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// VirtiofsdFile is the usual path of virtiofsd. Like the modules, it can be in the directory above a kernel's boot.
const VirtiofsdFile = "usr/libexec/virtiofsd"

// InstallVirtiofsd is the fix for an error of [Virtiofsd].
const InstallVirtiofsd = "install virtiofsd 1.5 or later (docs/pods/vm-pods.md)"

// Virtiofsd returns the first such program that keeps files intact. If there is none, it returns the first that exists,
// if any, and an error. kernel is as for [Find].
func Virtiofsd(kernel string) (path string, err error) {
	// Debian 12 has the program in C at the last path.
	names := []string{"/" + VirtiofsdFile, "/usr/lib/virtiofsd", "virtiofsd", "/usr/lib/qemu/virtiofsd"}
	if filepath.IsAbs(kernel) {
		names = slices.Insert(names, 0, filepath.Join(kernel, "../..", VirtiofsdFile))
	}
	return chooseVirtiofsd(names...)
}

func chooseVirtiofsd(names ...string) (path string, err error) {
	for _, name := range names {
		found := lookPath(name)
		if found == "" {
			continue
		}
		unfit := checkVirtiofsd(found)
		if unfit == nil {
			return found, nil
		}
		path, err = cmp.Or(path, found), cmp.Or(err, unfit)
	}
	return path, cmp.Or(err, errors.New("virtiofsd is missing"))
}

// checkVirtiofsd refuses the program in C, and that in Rust before 1.5. If a file is open with O_APPEND, they append
// each write to it, also that of a mapped page. Their option writeback loses what others write to a volume instead.
func checkVirtiofsd(path string) error {
	out, err := exec.Command(path, "--version").Output()
	inC := strings.Contains(string(out), "FUSE") // it has the version of qemu
	if err != nil && !inC {
		return fmt.Errorf("%s does not run: %w", path, err)
	}
	version := make([]int, 2)
	number := strings.TrimLeftFunc(string(out), func(r rune) bool { return r < '0' || r > '9' })
	_, _ = fmt.Sscanf(number, "%d.%d", &version[0], &version[1]) // no version is too old
	if inC || slices.Compare(version, []int{1, 5}) < 0 {
		return fmt.Errorf("%s is too old, and would damage files", path)
	}
	return nil
}
