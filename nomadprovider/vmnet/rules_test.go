package vmnet

import (
	"net"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/hostdns"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/nftlab"
)

func TestEachNFTListsTheTablesOfAVM(t *testing.T) {
	pod := newTestbed(t).vm(t, 2).pod
	pod.Must(func() error { return hostdns.RedirectStub(net.ParseIP(clientAddress)) })
	nftlab.CheckListings(t, pod)
}
