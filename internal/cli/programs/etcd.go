package programs

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

const etcdModule = "go.etcd.io/etcd/server/v3"

// The go.mod and go.sum of the build. They have other names, because go install ignores directories with a go.mod.
var (
	//go:embed etcd.mod
	etcdMod []byte
	//go:embed etcd.sum
	etcdSum []byte
)

func etcdVersion() string {
	_, rest, _ := strings.Cut(string(etcdMod), etcdModule+" v")
	return strings.Fields(rest)[0]
}

func buildEtcd(ctx context.Context, p product, dir string, out io.Writer) error {
	tool, err := exec.LookPath("go")
	if err != nil {
		return errors.New("etcd is missing: put Go or etcd 3.5 or later on PATH, or use a release, which contains etcd")
	}
	fmt.Fprintf(out, "Building etcd %s (30 seconds without a cache)\n", p.version)
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, "go.mod"), etcdMod, 0o644),
		os.WriteFile(filepath.Join(dir, "go.sum"), etcdSum, 0o644)); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, tool, "build", "-buildvcs=false", "-ldflags=-s -w", "-o=bin/etcd", etcdModule)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "CGO_ENABLED=0", "GOWORK=off")
	if err := run(ctx, cmd); err != nil {
		return fmt.Errorf("cannot build etcd (%w): check the connection to the Go module proxy, and run the command again",
			err)
	}
	return nil
}
