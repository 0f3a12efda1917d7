package agents

import (
	"context"
	"io"
	"net/http"
	"net/url"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/kvmtest"
)

// KVM returns what the test of KVM needs from the agents.
func KVM(a *Agents) kvmtest.Agents { return kvm{a} }

type kvm struct{ agents *Agents }

func (k kvm) State(client string) (state string, connected bool, changed <-chan struct{}) {
	c, changed := k.agents.connection(client)
	if c == nil {
		return "", false, changed
	}
	if report := c.report.Load(); report != nil {
		state = report.KVM
	}
	return state[:min(len(state), 32)], true, changed
}

func (k kvm) Output(ctx context.Context, client, allocation string) string {
	body, err := k.agents.do(ctx, client, http.MethodGet, kvmtest.OutputPath,
		url.Values{kvmtest.AllocationParam: {allocation}}, nil)
	if err != nil {
		return "" // an older agent lacks the route
	}
	defer body.Close()
	text, _ := io.ReadAll(io.LimitReader(body, 4<<10)) // a part is better than nothing
	return string(text)
}
