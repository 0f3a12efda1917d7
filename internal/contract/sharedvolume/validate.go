package sharedvolume

import (
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
)

// Validate returns the mistakes in the lists. Each begins with its key.
func (a Access) Validate() (mistakes []error) {
	for _, server := range a.NFSServers {
		if _, err := podmount.NFSServer(server); err != nil {
			mistakes = append(mistakes, fmt.Errorf("nfsServers: %w", err))
		}
	}
	for _, entry := range a.NFSPaths {
		nfs, err := podmount.ParseNFS(entry)
		if err == nil {
			err = a.server(nfs.Server)
		}
		if err != nil {
			mistakes = append(mistakes, fmt.Errorf("nfsPaths: %w", err))
		}
	}
	for _, driver := range a.CSIDrivers {
		switch {
		case driver == podmount.NFSDriver:
			mistakes = append(mistakes, fmt.Errorf("csiDrivers: remove %s, and list its servers in nfsServers", driver))
		case ownDriver(driver):
			mistakes = append(mistakes, fmt.Errorf("csiDrivers: remove %s, which is always allowed", driver))
		case len(validation.IsDNS1123Subdomain(strings.ToLower(driver))) > 0:
			mistakes = append(mistakes, fmt.Errorf("csiDrivers: %q must be the name of a CSIDriver object", driver))
		}
	}
	return mistakes
}
