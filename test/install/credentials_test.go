package install

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/emulation"
)

// testTimeLeft checks that an installation with the pod network knows the end of its credentials, and its cluster ID.
func (s *site) testTimeLeft(t *testing.T) {
	const nomad = `.*ok +Nomad token +never.*ok +Nomad client certificate +expires in 36\dd.*` +
		`ok +Nomad server certificate +expires in.*ok +Nomad CA +expires in`
	s.expect(t, "kubectl nomad status --all",
		`(?s)\ncredentials\n`+nomad+`.*\ncredentials of netbridge\n`+nomad)
	id := s.sh(t, "kubectl get namespace kube-system -o jsonpath='{.metadata.uid}'")[:8]
	s.expect(t, "cat values.yaml", `\n  cluster: "?`+id+`"?\n`)
}

// TestExpiredCredentials follows "A credential has expired" in docs/operate/recovery.md, for a token and for a
// certificate.
//
//test:lane test-recovery
func TestExpiredCredentials(t *testing.T) {
	s := newRelease(t, "")
	s.noConsul = true
	s = s.on(t, emulation.Profile{})
	s.sh(t, `echo 'acl { token_min_expiration_ttl = "1s" }' >`+s.NomadConfigDir(devcluster.Nomad)+"/ttl.hcl")
	install := s.commands(t, "Install")
	s.run(t, install[:2]...)
	s.deleteRouteToPods(t)
	s.run(t, install[2]+" --set 'podNetwork="+s.podNetworkValues(t, inKubernetes)+"'") // the addresses of this site
	s.sh(t, "kubectl create namespace shop")
	s.run(t, install[3])
	s.sh(t, `kubectl -n shop create deployment idle --image=busybox:1.36 --replicas=3 -- sleep 1d
		kubectl -n shop rollout status deployment/idle --timeout=5m`)
	const containers = "kubectl -n shop get pods -o jsonpath='{..nodeName} {..uid} {..restartCount} {..startedAt} {..ready}'"
	unharmed := "^" + regexp.QuoteMeta(s.expect(t, containers, "^nomad-vnode-1")) + "$"
	s.testTimeLeft(t)

	steps := recipeOf(t, "A credential has expired")
	// store changes the Secret. After a change of a pod, the kubelet updates its files at once.
	store := func(key, value string) {
		s.sh(t, `kubectl -n nomad-kubelet patch secret nomad-kubelet-nomad \
			-p '{"data": {"`+key+`": "'$(`+value+` | base64 -w0)'"}}'
			`+ownPods("annotate pods --overwrite changed=$$"))
	}
	newToken := func(ttl string) {
		const self = "NOMAD_TOKEN=$(" + readToken + ") nomad acl token self"
		old := strings.Fields(s.sh(t, self+" | awk '/^(Accessor|Name)/ { print $NF }'"))
		store("token", "nomad acl token create -name "+old[1]+" -policy "+old[1]+" -ttl "+ttl+" -t '{{.SecretID}}'")
		s.sh(t, "nomad acl token delete "+old[0])
	}
	const evicts = "kubectl get node nomad-vnode-1 -o jsonpath='{.spec.taints[*].effect}'"
	repair := func(t *testing.T) {
		s.run(t, steps[1:]...)
		s.expect(t, evicts, "^NoSchedule PreferNoSchedule$")
		s.lacks(t, "nomad-kubelet nomad-setup", "expire")
		s.expect(t, containers, unharmed)
	}

	t.Run("token", func(t *testing.T) {
		newToken("1h")
		s.expect(t, "nomad-kubelet nomad-setup", `WARNING: The Nomad token in Secret \S+ expires in \d+m`)
		s.expect(t, "kubectl nomad status", `warn +Nomad token +expires in \d+m`)
		newToken("10s")
		s.expect(t, "! kubectl nomad status", `fail +Nomad token +has expired`)
		s.expect(t, "nomad-kubelet nomad-setup", `WARNING: The Nomad token in Secret \S+ has expired`)
		// An open event stream can keep the Node ready. A replica that starts now exits.
		s.sh(t, ownPods("delete pods --wait=false"))
		s.expect(t, ownPods("logs"), "rejects the token")
		s.expect(t, evicts, "NoExecute")
		s.run(t, steps[0])
		s.expect(t, "kubectl -n shop get events --field-selector reason=TaintManagerEviction",
			"(?s)(Cancelling deletion of Pod shop/idle.*){3}")
		repair(t)
	})
	t.Run("certificate", func(t *testing.T) {
		s.reissue(t, 3*24*time.Hour)
		s.expect(t, "NOMAD_CLIENT_CERT=short.pem nomad-kubelet nomad-setup --rotate",
			`(?s)client certificate for Secret nomad-kubelet-nomad expires in 2d.*netbridge-controller expires`)
		s.reissue(t, -time.Second)
		store("tls.crt", "cat short.pem")
		s.sh(t, ownPods("delete pods --wait=false")) // an open connection outlives its certificate
		s.expect(t, "! kubectl nomad status", `fail +Nomad client certificate +has expired at`)
		s.expect(t, "nomad-kubelet nomad-setup", `WARNING: The Nomad client certificate for Secret \S+ has expired`)
		s.expect(t, evicts, "NoExecute")
		repair(t)
		s.expect(t, "kubectl get --raw /api/v1/nodes/nomad-vnode-1/proxy/metrics",
			`nomad_kubelet_credential_expires_in_seconds\{credential="Nomad client certificate"\} 3\.1\d+e\+07`)
	})
}

// reissue writes short.pem: a copy of the administrator's client certificate that ends sooner. Nomad's command needs
// whole days.
func (s *site) reissue(t *testing.T, left time.Duration) {
	ca, err := tls.LoadX509KeyPair(s.certs+"/nomad-agent-ca.pem", s.certs+"/nomad-agent-ca-key.pem")
	must(t, err)
	client, err := tls.LoadX509KeyPair(os.Getenv("NOMAD_CLIENT_CERT"), os.Getenv("NOMAD_CLIENT_KEY"))
	must(t, err)
	client.Leaf.NotAfter = time.Now().Add(left)
	der, err := x509.CreateCertificate(rand.Reader, client.Leaf, ca.Leaf, client.Leaf.PublicKey, ca.PrivateKey)
	must(t, err)
	must(t, os.WriteFile(s.dir+"/short.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))
}
