package agent

import (
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/keptlogs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podlogs"
)

// serveKeptLogs handles [keptlogs.Path].
func serveKeptLogs(logs podlogs.Dir, allocations string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var want keptlogs.Request
		if err := readRequest(r, &want); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		answer, err := logs.Keep(allocations, want)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_ = json.NewEncoder(w).Encode(answer) // fails if the client has disconnected
	}
}

// ReleaseLogs deletes the logs that this client keeps for the pods of a cluster. It must run in the agent's task.
func ReleaseLogs(cluster string) error {
	own := os.Getenv("NOMAD_ALLOC_DIR")
	if own == "" {
		return errors.New("NOMAD_ALLOC_DIR is not set: use nomad-kubelet uninstall")
	}
	return podlogs.System.ReleaseCluster(filepath.Dir(filepath.Dir(own)), cluster)
}
