// Command devclients is a target plugin of the Nomad Autoscaler for test/autoscale. It selects, drains and purges
// clients with the library of the plugins for clouds. The test takes the place of the cloud's API.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad-autoscaler/plugins"
	"github.com/hashicorp/nomad-autoscaler/plugins/base"
	"github.com/hashicorp/nomad-autoscaler/sdk"
	"github.com/hashicorp/nomad-autoscaler/sdk/helper/nomad"
	"github.com/hashicorp/nomad-autoscaler/sdk/helper/scaleutils"
	"github.com/hashicorp/nomad/api"
)

func main() { plugins.Serve(func(log hclog.Logger) any { return &target{log: log} }) }

type target struct {
	log     hclog.Logger
	address string
	clients *scaleutils.ClusterScaleUtils
}

func (*target) PluginInfo() (*base.PluginInfo, error) {
	return &base.PluginInfo{Name: "devclients", PluginType: sdk.PluginTypeTarget}, nil
}

func (t *target) SetConfig(config map[string]string) (err error) {
	t.address = config["address"]
	if t.clients, err = scaleutils.NewClusterScaleUtils(nomad.ConfigFromNamespacedMap(config), t.log); err == nil {
		t.clients.ClusterNodeIDLookupFunc = func(n *api.Node) (string, error) { return n.Name, nil }
	}
	return err
}

// call lists the machines, adds one or deletes one. It returns the names of those that run afterwards.
func (t *target) call(method, name string) (running []string, err error) {
	request, err := http.NewRequest(method, t.address+"/"+name, nil)
	if err != nil {
		return nil, err
	}
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s %s: %s", method, name, answer.Status)
	}
	err = json.NewDecoder(answer.Body).Decode(&running)
	return running, err
}

func (t *target) Status(config map[string]string) (*sdk.TargetStatus, error) {
	ready, err := t.clients.IsPoolReady(config)
	if err != nil {
		return nil, err
	}
	running, err := t.call(http.MethodGet, "")
	return &sdk.TargetStatus{Ready: ready, Count: int64(len(running))}, err
}

func (t *target) Scale(action sdk.ScalingAction, config map[string]string) error {
	ctx, wanted := context.Background(), int(action.Count)
	running, err := t.call(http.MethodGet, "")
	for err == nil && len(running) < wanted {
		running, err = t.call(http.MethodPost, "")
	}
	if err != nil || len(running) == wanted || action.Count == sdk.StrategyActionMetaValueDryRunCount {
		return err
	}
	drained, err := t.clients.RunPreScaleInTasksWithRemoteCheck(ctx, config, running, len(running)-wanted)
	if err != nil {
		return err
	}
	for _, client := range drained {
		if _, err := t.call(http.MethodDelete, client.RemoteResourceID); err != nil {
			return err
		}
	}
	return t.clients.RunPostScaleInTasks(ctx, config, drained)
}
