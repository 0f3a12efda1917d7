// Package agentexec runs the program of an agent through Nomad's exec API. The running agent is not involved.
package agentexec

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// ErrTooOld is the error for a program that does not know the arguments.
var ErrTooOld = errors.New("nomad-kubelet's agent is too old")

// Run returns the output of the program in the allocation of an agent.
func Run(ctx context.Context, n config.Nomad, agent *api.Allocation, args ...string) ([]byte, error) {
	nomad, err := connect.NomadForExec(n)
	if err != nil {
		return nil, err
	}
	q := (&api.QueryOptions{Namespace: agentapi.Namespace}).WithContext(ctx)
	command := append([]string{"/bin/sh", "-c", `exec "$NOMAD_TASK_DIR/` + agentapi.Program + `" "$@"`, "sh"}, args...)
	var stdout, stderr bytes.Buffer
	code, err := nomad.Allocations().Exec(
		ctx, agent, agentapi.Task, false, command, strings.NewReader(""), &stdout, &stderr, nil, q)
	switch {
	case err != nil:
		return nil, fmt.Errorf("cannot reach nomad-kubelet's agent: %w", err)
	case strings.Contains(stderr.String(), "unknown arguments"):
		return nil, ErrTooOld
	case code != 0:
		return nil, fmt.Errorf("exit code %d: %s", code, strings.TrimSpace(stderr.String()))
	}
	return stdout.Bytes(), nil
}
