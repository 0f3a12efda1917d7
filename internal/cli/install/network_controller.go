package install

import (
	"encoding/json"
	"fmt"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/controller"
)

// checkController returns an error for settings with which the netbridge controller would not start. Its old replicas
// would then go on, with the old permissions to import.
func checkController(settings map[string]any) error {
	var c controller.Config
	data, err := json.Marshal(settings)
	if err == nil {
		err = config.Decode(data, &c)
	}
	if err == nil {
		c.Complete()
		err = c.Validate()
	}
	if err != nil {
		return fmt.Errorf("podNetwork.controller: %w", err)
	}
	return nil
}
