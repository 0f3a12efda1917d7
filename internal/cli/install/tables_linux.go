package install

import (
	"github.com/google/nftables"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/nftrule"
)

// deleteKubeProxyTables deletes the rules that the job of kube-proxy leaves on this machine.
func deleteKubeProxyTables() error {
	_, _ = nftrule.Table{Family: nftables.TableFamilyIPv6, Name: kubeProxy}.Delete() // a kernel can lack IPv6
	_, err := nftrule.Table{Family: nftables.TableFamilyIPv4, Name: kubeProxy}.Delete()
	return err
}
