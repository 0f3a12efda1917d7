package testbed

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// maxLog is how many bytes from the end of a log are kept.
const maxLog = 32 << 20

// held has the slots of this process as its keys.
var held sync.Map

var started = time.Now()

// beforeTimeout keeps the logs shortly before go test ends the process, which runs no cleanup.
var beforeTimeout = sync.OnceFunc(func() {
	if f := flag.Lookup("test.timeout"); f != nil {
		if limit := f.Value.(flag.Getter).Get().(time.Duration); limit > 2*time.Minute {
			time.AfterFunc(limit-time.Minute-time.Since(started), func() { keepAll("timeout") })
		}
	}
})

func hold(s *Slot) {
	held.Store(s, true)
	beforeTimeout()
}

func keepAll(name string) {
	for s := range held.Range {
		s.(*Slot).keepEvidence(name)
	}
}

// KeepEvidence keeps the logs of all running clusters, if the test has failed. Call it before a cleanup deletes pods,
// because their logs go with them.
func KeepEvidence(tb testing.TB) {
	if tb.Failed() {
		keepAll(tb.Name())
	}
}

var unusual = regexp.MustCompile(`[^\w.-]+`)

// keepEvidence copies the logs of the components, the containers and the kernel, and the objects of Kubernetes.
func (s *Slot) keepEvidence(name string) {
	if _, err := os.Stat(filepath.Join(s.Dir(), "logs")); err != nil {
		return // nothing has started
	}
	parent := filepath.Join(Root, ".dev", "test-logs")
	err := os.MkdirAll(parent, 0o755)
	to, dirErr := os.MkdirTemp(parent, unusual.ReplaceAllString(name, "_")+"-")
	if err := errors.Join(err, dirErr); err != nil {
		fmt.Fprintln(os.Stderr, "keep the logs:", err)
		return
	}
	errs := []error{copyLogs(filepath.Join(s.Dir(), "logs"), to), keepKernelLog(filepath.Join(to, "kernel.log"))}
	if c, err := devcluster.Open(s.Dir()); err == nil {
		for kind, pattern := range c.TaskLogDirs() {
			dirs, _ := filepath.Glob(pattern) // the pattern is valid
			fixed, _, _ := strings.Cut(pattern, "*")
			for _, dir := range dirs {
				errs = append(errs, copyLogs(dir, filepath.Join(to, kind, strings.TrimPrefix(dir, fixed))))
			}
		}
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		// If the API server is down, the output says so.
		objects, _ := Kubectl(ctx, c, "", "get", "nodes,pods,pvc,pv,events", "--all-namespaces", "-o=yaml")
		errs = append(errs, os.WriteFile(filepath.Join(to, "objects.yaml"), []byte(objects), 0o644))
	}
	fmt.Fprintf(os.Stderr, "the logs of %s are in %s\n", name, to)
	if err := errors.Join(errs...); err != nil {
		fmt.Fprintln(os.Stderr, "some are missing:", err)
	}
}

// copyLogs copies the regular files of a directory, and follows links. The cluster may delete them meanwhile.
func copyLogs(from, to string) error {
	entries, err := os.ReadDir(from)
	errs := []error{err}
	for _, e := range entries {
		errs = append(errs, copyEnd(filepath.Join(from, e.Name()), filepath.Join(to, e.Name())))
	}
	for i, err := range errs {
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
			errs[i] = nil
		}
	}
	return errors.Join(errs...)
}

func copyEnd(from, to string) error {
	info, err := os.Stat(from)
	if err != nil || !info.Mode().IsRegular() || info.Size() == 0 {
		return err
	}
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()
	data, err := io.ReadAll(io.NewSectionReader(source, max(0, info.Size()-maxLog), maxLog))
	return errors.Join(err, os.MkdirAll(filepath.Dir(to), 0o755), os.WriteFile(to, data, 0o644))
}

func keepKernelLog(to string) error {
	size, err := unix.Klogctl(unix.SYSLOG_ACTION_SIZE_BUFFER, nil)
	if err == nil {
		log := make([]byte, size)
		if size, err = unix.Klogctl(unix.SYSLOG_ACTION_READ_ALL, log); err == nil {
			return os.WriteFile(to, log[:size], 0o644)
		}
	}
	return fmt.Errorf("read the kernel's log: %w", err)
}
