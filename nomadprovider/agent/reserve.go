package agent

import (
	"net/http"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/volumestore"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// serveReserve handles [agentapi.ReservePath].
func (a *Agent) serveReserve(w http.ResponseWriter, r *http.Request) {
	var reserve agentapi.Amount
	if err := readRequest(r, &reserve); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	a.runs.Volumes.Reserve.Set(reserve)
	volumestore.SetReserve(a.Allocations, reserve.Bytes)
}
