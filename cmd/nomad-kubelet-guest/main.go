//go:build linux && amd64

// Command nomad-kubelet-guest is the guest program. It runs inside each Linux VM, and serves exec, probes, hooks and
// updates of files for the agent. On a Nomad client, it lies beside nomad-kubelet-agent, which passes it to the VMs.
// In the VM of an ordinary pod, it is the first process.
//
// It must be static, so it imports no package that can use cgo, such as net.
package main

import (
	"fmt"
	"os"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/guest/launch"
	"github.com/nomad-kubelet/nomad-kubelet/internal/guest/pod"
	"github.com/nomad-kubelet/nomad-kubelet/internal/guest/server"
)

var version = "dev"

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "nomad-kubelet-guest:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if os.Getpid() == 1 && len(args) > 1 {
		args = args[len(args)-1:] // the kernel also passes the arguments that it does not know
	}
	if len(args) > 1 && args[0] == "grow" {
		return server.Grow(args[1:])
	}
	switch strings.Join(args, " ") {
	case "start":
		return launch.Start()
	case "serve":
		return launch.Serve()
	case pod.InitCommand:
		return pod.Init()
	case pod.PauseCommand:
		return pod.Pause()
	case "version":
		_, err := fmt.Println(version)
		return err
	}
	return fmt.Errorf("unknown arguments %q; usage, only inside a VM: nomad-kubelet-guest "+
		"{start|serve|pod|version|grow SERIAL...}", args)
}
