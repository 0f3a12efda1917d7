package install

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/expiry"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// warnOfExpiry adds a warning for each credential that ends soon.
func (c *Clusters) warnOfExpiry(place, fix string, credentials ...[]expiry.Credential) {
	for _, check := range expiry.Checks("", "", slices.Concat(credentials...)) {
		if check.Result != report.OK {
			c.Warnings = append(c.Warnings, fmt.Sprintf("The %s %s %s. %s", check.What, place, check.Found, fix))
		}
	}
}

// warnOfCopies checks the certificates of a server that a Secret or a Nomad Variable has, or is about to get.
func (c *Clusters) warnOfCopies(store, server string, certificate, ca []byte) {
	c.warnOfExpiry("for "+store, "Name a new one in the environment, and add --rotate.",
		expiry.Chain(server+" client certificate", certificate), expiry.Bundle(server+" CA", ca))
}

// warnOfServer checks the certificate of Nomad's server.
func (c *Clusters) warnOfServer(ctx context.Context) {
	all := expiry.Nomad(ctx, c.Nomad, config.Nomad{})
	c.warnOfExpiry("at "+c.Nomad.Address(), "Replace it there.",
		slices.DeleteFunc(all, func(c expiry.Credential) bool { return !strings.Contains(c.Name, "server") }))
}

// networkCredentials reports the time left of the credentials of netbridge's controller. nomad-setup gives the agents
// copies of the same certificates.
func (k Kubectl) networkCredentials(ctx context.Context) []report.Check {
	const controller = "deployment/netbridge-controller"
	if found, _ := k.Output(ctx, "get", controller, "--ignore-not-found", "-o=name"); len(found) == 0 {
		return nil
	}
	out, err := k.Output(ctx, "exec", controller, "--pod-running-timeout=1s", "--",
		"/netbridge", "credentials", "/etc/netbridge/config/controller.yaml")
	var r report.Report
	if invalid := json.Unmarshal(out, &r); invalid != nil {
		return []report.Check{{Where: "credentials of netbridge", What: "time left", Result: report.Unknown,
			Found: cmp.Or(err, invalid).Error(), Remedy: "kubectl -n " + k.Namespace + " describe " + controller}}
	}
	return r.Checks
}
