package doctor

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// runAgent returns the output of the agent's program for one argument. The running agent is not involved.
func (d *Doctor) runAgent(ctx context.Context, agent *api.Allocation, argument string) ([]byte, error) {
	nomad, err := connect.NomadForExec(d.Config.Nomad)
	if err != nil {
		return nil, err
	}
	q, stop := query(ctx, agentapi.Namespace)
	defer stop()
	command := []string{"/bin/sh", "-c", `exec "$NOMAD_TASK_DIR/` + agentapi.Program + `" ` + argument}
	var stdout, stderr bytes.Buffer
	code, err := nomad.Allocations().Exec(
		q.Context(), agent, agentapi.Task, false, command, strings.NewReader(""), &stdout, &stderr, nil, q)
	switch {
	case err != nil:
		return nil, fmt.Errorf("cannot reach nomad-kubelet's agent: %w", err)
	case strings.Contains(stderr.String(), "unknown arguments"):
		return nil, errors.New("nomad-kubelet's agent is too old for this check")
	case code != 0:
		return nil, fmt.Errorf("exit code %d: %s", code, strings.TrimSpace(stderr.String()))
	}
	return stdout.Bytes(), nil
}
