package connect

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// onlyTo returns a value for [http.Transport.Proxy] that refuses all requests except those to one address. If
// the transport verifies certificates, it also allows HTTPS to other addresses.
//
// For exec, logs and files, Nomad's library first sends the request and the token to the address that the Nomad client
// advertises. In our network, that address can belong to any machine. After our refusal, the library at once asks the
// configured address, which forwards the request.
//
// Proxy is the only hook that the library keeps in its copies of a transport, and in its WebSocket dialer.
func onlyTo(address string, verifies bool) func(*http.Request) (*url.URL, error) {
	return func(req *http.Request) (*url.URL, error) {
		u, err := url.Parse(address)
		configured := err == nil && u.Scheme == req.URL.Scheme && u.Host == req.URL.Host
		if verified := err == nil && verifies && u.Scheme == "https" && req.URL.Scheme == "https"; !configured && !verified {
			return nil, fmt.Errorf("%s://%s is not the configured address of Nomad: correct nomad.address or NOMAD_ADDR",
				req.URL.Scheme, req.URL.Host)
		}
		return http.ProxyFromEnvironment(req)
	}
}

// NomadOnClient returns a client for the address that a Nomad client advertises. Use it only for requests that the
// servers do not forward. It has credentials only if TLS proves that a Nomad client of the region has that address.
func NomadOnClient(n config.Nomad, node *api.Node, region string) (c *api.Client, hasToken bool, err error) {
	env := api.DefaultConfig()
	n.Address = "http://" + node.HTTPAddr
	if node.TLSEnabled {
		// Certificates from `nomad tls cert create -client` are valid for client.REGION.nomad, not for the address.
		n.Address = "https://" + node.HTTPAddr
		n.TLSServerName = "client." + cmp.Or(n.Region, region, api.GlobalRegion) + ".nomad"
	}
	if hasToken = node.TLSEnabled && !env.TLSConfig.Insecure; !hasToken {
		n.TokenFile, env.SecretID, env.HttpAuth = "", "", nil
	}
	c, err = newNomad(env, n, false)
	return c, hasToken, err
}
