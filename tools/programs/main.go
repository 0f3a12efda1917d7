// Command programs links third-party programs into a directory. The Makefile runs it.
//
// It prefers the pinned versions, so that all checkouts test the same. Without a tool that installs them, it uses the
// programs on PATH. It never replaces a file or link that it has not installed.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/programs"
)

func main() {
	store := programs.Store{Out: os.Stdout}
	flag.StringVar(&store.Dir, "store", "bin/pinned", "directory for the installed programs")
	flag.StringVar(&store.Kubernetes, "kubernetes", programs.Kubernetes, "version of Kubernetes")
	flag.StringVar(&store.Helm, "helm", programs.Helm, "version of Helm")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	for _, path := range flag.Args() {
		if err := link(ctx, store, path); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
}

// link makes path a link to the program with the same name.
func link(ctx context.Context, store programs.Store, path string) error {
	name := filepath.Base(path)
	// The links are relative, so that the checkout can move.
	toStore, err := filepath.Rel(filepath.Dir(path), store.Dir)
	if err != nil {
		return err
	}
	old, _ := os.Readlink(path) // "" for a missing or regular file
	if _, err := os.Lstat(path); err == nil && !strings.HasPrefix(old, toStore+"/") {
		return programs.Check(ctx, name, path)
	}
	target, err := store.Install(ctx, name)
	if err == nil {
		target, err = relative(filepath.Dir(path), target)
	} else if own, missing := exec.LookPath(name); errors.Is(err, programs.ErrNoConda) && missing == nil {
		if target, err = filepath.Abs(own); err == nil {
			err = programs.Check(ctx, name, target)
		}
	}
	if err != nil || target == old {
		return err
	}
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.RemoveAll(path)); err != nil {
		return err
	}
	return os.Symlink(target, path)
}

func relative(dir, target string) (string, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	return filepath.Rel(dir, target)
}
