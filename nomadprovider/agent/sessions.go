package agent

import (
	"net"
	"net/http"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/dialback"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// serveSession serves the requests on one connection with nomad-kubelet until it ends.
func (a *Agent) serveSession(srv *http.Server, conn net.Conn) {
	defer conn.Close()
	session, err := agentapi.Accept(conn)
	if err == nil {
		a.Log.Debug("session opened")
		err = srv.Serve(session)
	}
	a.Log.Debug("session closed", "reason", err)
}

// serveDial opens a direct connection to nomad-kubelet.
func (a *Agent) serveDial(w http.ResponseWriter, r *http.Request) {
	var offer dialback.Offer
	if err := readRequest(r, &offer); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	conn, err := a.identity.Dial(r.Context(), offer)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	go a.serveSession(r.Context().Value(http.ServerContextKey).(*http.Server), conn)
}
