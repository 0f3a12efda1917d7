// Package confine starts a small program of the client that reads a pod's data. The program has no privileges and no
// network, and sees no other process. Its files are itself, the client's libraries, and those that the caller names.
package confine

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// Dir is where the program finds its writable directory.
const Dir = "/state"

// serverLimits are the resource limits for [Start].
var serverLimits = map[int]uint64{
	unix.RLIMIT_DATA: 128 << 20, unix.RLIMIT_FSIZE: 16 << 20,
	unix.RLIMIT_NOFILE: 64, unix.RLIMIT_NPROC: 16, unix.RLIMIT_CORE: 0,
}

// A File is a file or a directory of the client that the program sees at another path.
type File struct {
	From, To string
	Writable bool
}

// Start starts a command as the user, with dir at [Dir]. The resource limits apply when Start returns, so the program
// must wait for a request before it reads the pod's data. The program gets the AppArmor profile, if that is loaded.
func Start(cmd *exec.Cmd, user uint32, dir *os.File, profile string) error {
	cmd.SysProcAttr = isolated(user)
	return onOwnThread(func() error {
		if err := useProfile(profile); err != nil {
			return fmt.Errorf("select the AppArmor profile %s: %w", profile, err)
		}
		// The working directory moves to the new namespace. A descriptor does not, and could not be mounted.
		if err := dir.Chdir(); err != nil {
			return err
		}
		return start(cmd, []File{{From: ".", To: Dir, Writable: true}}, func(pid int) error {
			return limit(pid, user, serverLimits)
		})
	})
}

func isolated(user uint32) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{
		Setsid: true, Credential: &syscall.Credential{Uid: user, Gid: user},
		Cloneflags: unix.CLONE_NEWNET | unix.CLONE_NEWPID | unix.CLONE_NEWIPC | unix.CLONE_NEWUTS,
	}
}

// start starts a command in a new root directory, and then limits it. It must run in [onOwnThread].
func start(cmd *exec.Cmd, files []File, limit func(pid int) error) error {
	cmd.Dir, cmd.Env = "/", []string{}
	if err := enterRoot(cmd.Path, files); err != nil {
		return fmt.Errorf("create the root directory: %w", err)
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	if err := limit(cmd.Process.Pid); err != nil {
		return errors.Join(fmt.Errorf("set the limits: %w", err), cmd.Process.Kill(), cmd.Wait())
	}
	return nil
}

// useProfile selects the AppArmor profile of the next program that the thread starts. If the kernel lacks that profile,
// the client's own policy applies.
func useProfile(name string) error {
	loaded, _ := os.ReadFile("/sys/kernel/security/apparmor/profiles") // missing without AppArmor
	if !strings.Contains("\n"+string(loaded), "\n"+name+" (") {
		return nil
	}
	return os.WriteFile("/proc/thread-self/attr/apparmor/exec", []byte("exec "+name), 0)
}

// limit lowers the limits of a user's process. The thread takes the user's real IDs, so that it does not need
// CAP_SYS_RESOURCE. Go's functions would change all threads.
func limit(pid int, user uint32, limits map[int]uint64) (err error) {
	const keep = ^uintptr(0)
	for _, call := range []uintptr{unix.SYS_SETRESGID, unix.SYS_SETRESUID} {
		if _, _, errno := unix.RawSyscall(call, uintptr(user), keep, keep); errno != 0 {
			return errno
		}
	}
	for resource, most := range limits {
		err = errors.Join(err, unix.Prlimit(pid, resource, &unix.Rlimit{Cur: most, Max: most}, nil))
	}
	return err
}

// onOwnThread calls f on a thread that has its own working directory, and ends afterwards.
func onOwnThread(f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() != unix.Getpid() {
			if err := unix.Unshare(unix.CLONE_FS); err != nil {
				done <- err
			} else {
				done <- f()
			}
			return
		}
		// The main thread never ends, and /proc/self shows its namespaces.
		defer runtime.UnlockOSThread()
		done <- onOwnThread(f)
	}()
	return <-done
}

// enterRoot gives the thread its own mounts, which its children inherit.
func enterRoot(program string, files []File) error {
	const (
		root  = "/proc" // any directory that exists and is not needed
		inert = unix.MS_NOSUID | unix.MS_NODEV
	)
	unix.Umask(0o022)
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return err
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return err
	}
	if err := unix.Mount("tmpfs", root, "tmpfs", inert, "mode=0755"); err != nil {
		return err
	}
	var err error
	for _, f := range files {
		flags := uintptr(inert | unix.MS_NOEXEC)
		if !f.Writable {
			flags |= unix.MS_RDONLY
		}
		err = errors.Join(err, bind(f.From, root+f.To, flags))
	}
	for _, path := range []string{"/dev/null", "/dev/urandom"} {
		err = errors.Join(err, bind(path, root+path, unix.MS_RDONLY))
	}
	for _, path := range []string{
		program, filepath.Join(program, "../../lib"), filepath.Join(program, "../../lib64"),
		"/lib", "/lib64", "/usr/lib", "/usr/lib64", "/etc/ld.so.cache",
	} {
		err = errors.Join(err, bind(path, root+path, inert|unix.MS_RDONLY))
	}
	if err := errors.Join(err, unix.Chdir(root)); err != nil {
		return err
	}
	if err := unix.PivotRoot(".", "."); err != nil {
		return err
	}
	if err := unix.Unmount(".", unix.MNT_DETACH); err != nil { // the old root
		return err
	}
	return unix.Mount("", "/", "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY|inert, "")
}

// bind mounts a file or a directory, if it exists.
func bind(from, to string, flags uintptr) error {
	info, err := os.Stat(from)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
	case info.IsDir():
		err = os.MkdirAll(to, 0o755)
	default:
		err = errors.Join(os.MkdirAll(filepath.Dir(to), 0o755), unix.Mknod(to, unix.S_IFREG, 0))
	}
	if err == nil {
		err = unix.Mount(from, to, "", unix.MS_BIND, "")
	}
	if err == nil {
		err = unix.Mount("", to, "", unix.MS_REMOUNT|unix.MS_BIND|flags, "")
	}
	if err != nil {
		return fmt.Errorf("mount %s: %w", from, err)
	}
	return nil
}
