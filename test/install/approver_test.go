package install

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"
)

// testApprover checks what the two service accounts can get approved.
func (s *site) testApprover(t *testing.T) {
	const node = "kubectl --as system:node:nomad --as-group system:nodes "
	const approver = "kubectl --as system:serviceaccount:nomad-kubelet:nomad-kubelet-approver "
	const account = "kubectl --as system:serviceaccount:nomad-kubelet:nomad-kubelet "
	address := s.sh(t, ownPods("get pods -o jsonpath='{.items[0].status.podIP}'"))
	s.sh(t, node+"create -f "+servingRequest(t, "foreign", "nomad", "10.96.0.1"))
	s.sh(t, "kubectl create -f "+servingRequest(t, "real-node", "on-prem", address))
	s.sh(t, node+"create -f "+servingRequest(t, "own", "nomad", address))
	s.expect(t, "kubectl get csr foreign own real-node",
		`(?s)foreign.*Pending\n.*own.*Approved,Issued\n.*real-node.*Pending`)
	s.expect(t, "! "+account+"certificate approve foreign", "(?i)forbidden")
	s.expect(t, "! "+node+"certificate approve foreign", "(?i)forbidden")
	s.expect(t, "kubectl get csr real-node -o json | "+
		`sed 's/"status": {}/"status": {"conditions": [{"type": "Approved", "status": "True"}]}/' >approval.json; `+
		"! "+approver+
		"replace --raw /apis/certificates.k8s.io/v1/certificatesigningrequests/real-node/approval -f approval.json",
		"may approve only")
	s.sh(t, "kubectl delete csr foreign own real-node")
}

// servingRequest writes a CertificateSigningRequest for a kubelet, and returns the path of the file.
func servingRequest(t *testing.T, name, node, address string) string {
	_, key, err := ed25519.GenerateKey(nil)
	must(t, err)
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{
		Subject:  pkix.Name{CommonName: "system:node:" + node, Organization: []string{"system:nodes"}},
		DNSNames: []string{node}, IPAddresses: []net.IP{net.ParseIP(address)},
	}, key)
	must(t, err)
	request := base64.StdEncoding.EncodeToString(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}))
	file := filepath.Join(t.TempDir(), "request.yaml")
	must(t, os.WriteFile(file, fmt.Appendf(nil, `
apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
metadata: {name: %s}
spec: {signerName: kubernetes.io/kubelet-serving, usages: [digital signature, server auth], request: %s}
`, name, request), 0o600))
	return file
}
