package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/remote"
)

// registryAddress replaces the registry of the suite's images. Docker and containerd need no TLS for it.
const registryAddress = "localhost:23099"

// volumeImage is the only image that a spec always pulls. It has the two files that the spec reads.
var volumeImage = image{
	names: []string{e2eImages + "kitten:1.8"}, bare: true,
	entries: []entry{
		{name: "data.json", mode: 0o644, text: `{"image": "kitten.jpg"}`},
		{name: "etc/", mode: 0o755},
		{name: "etc/os-release", mode: 0o644, text: `NAME="Alpine Linux"`},
	},
}

// serveRegistry serves [volumeImage], and writes the file for KUBE_TEST_REPO_LIST.
func serveRegistry(ctx context.Context, repoList string) (stop func() error, err error) {
	img, buildErr := volumeImage.build(nil, "")
	tag, err := name.NewTag(volumeImage.names[0])
	list := "promoterE2eRegistry: " + strings.TrimSuffix(e2eImages, "/") + "\n"
	if err := errors.Join(err, buildErr, os.WriteFile(repoList, []byte(list), 0o644)); err != nil {
		return nil, err
	}
	l, err := net.Listen("tcp", registryAddress)
	if err != nil {
		return nil, fmt.Errorf("start the suite's registry: %w", err)
	}
	server := &http.Server{
		Handler: registry.New(registry.Logger(log.New(io.Discard, "", 0))), ReadHeaderTimeout: time.Minute,
	}
	go server.Serve(l)
	if err := remote.Write(tag, img, remote.WithContext(ctx)); err != nil {
		return nil, errors.Join(err, server.Close())
	}
	return server.Close, nil
}
