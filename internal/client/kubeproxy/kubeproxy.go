// Package kubeproxy checks the kube-proxy of a Nomad client.
package kubeproxy

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/google/nftables"
)

// HasServices does not settle for the table, which kube-proxy creates before it knows the Services.
func HasServices() bool {
	table := &nftables.Table{Family: nftables.TableFamilyIPv4, Name: "kube-proxy"}
	_, err := new(nftables.Conn).ListChain(table, "services")
	return err == nil
}

// direct uses no proxy.
var direct = &http.Client{Transport: &http.Transport{}, Timeout: 5 * time.Second}

// Check returns an error unless kube-proxy serves. The rules outlast it, so Check also asks its health server, at an
// address with a port.
func Check(ctx context.Context, health string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+health+"/livez", nil)
	if err != nil {
		return fmt.Errorf("kube_proxy_health is no address with a port: %w", err)
	}
	response, err := direct.Do(request)
	if err != nil {
		return errors.New("kube-proxy does not answer at " + health) // the text of err differs each time
	}
	defer response.Body.Close()
	switch {
	case response.StatusCode != http.StatusOK:
		return errors.New("kube-proxy cannot update its rules: read its log")
	case !HasServices():
		return errors.New("kube-proxy has no rules for Services: read its log")
	}
	return nil
}
