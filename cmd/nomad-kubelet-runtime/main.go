// Command nomad-kubelet-runtime is the OCI runtime for the containers of pods on a Nomad client. Docker's
// configuration lists it as the runtime "nomad-kubelet". Docker calls it with the same arguments as runc.
//
// The program also runs inside containers, as the sleeper, so it must be statically linked. It must not import net or
// os/user: with a C compiler, go install links them dynamically.
package main

import (
	"fmt"
	"os"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/stdinrelay"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruntime"
)

func main() {
	if len(os.Args) == 2 && os.Args[1] == stdinrelay.Command {
		if stdinrelay.Limit() != nil || stdinrelay.Relay() != nil {
			os.Exit(1) // print no message, because nobody reads standard error
		}
		return
	}
	fmt.Fprintln(os.Stderr, podruntime.Run(os.Args[1:]))
	os.Exit(1)
}
