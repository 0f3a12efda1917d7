package agents

import (
	"context"
	"errors"
	"io"
	"net/url"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
)

var errOld = errors.New("the agent is too old")

func (c *connection) has(f agentversion.Feature) bool {
	return agentversion.Version(c.version.Protocol).Has(f)
}

// doIf is [Agents.do] for a request that needs a feature. Without that, it sends nothing and returns [errOld].
func (a *Agents) doIf(
	ctx context.Context, client string, f agentversion.Feature, method, path string, q url.Values, body io.Reader,
) (io.ReadCloser, error) {
	c, err := a.wait(ctx, client)
	if err != nil {
		return nil, err
	}
	if !c.has(f) {
		return nil, errOld
	}
	return c.do(ctx, method, path, q, body)
}

// unlessOld is for a request that an old agent can do without.
func unlessOld(err error) error {
	if errors.Is(err, errOld) {
		return nil
	}
	return err
}
