package emulation

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// startSigner stands in for the signer of EKS, which is not public. It issues only serving certificates.
func (p *Platform) startSigner() {
	if p.Signer == "" {
		return
	}
	ca, err := tls.LoadX509KeyPair(p.pki("ca.crt"), p.pki("ca.key"))
	p.must(err)
	requests := p.kube.CertificatesV1().CertificateSigningRequests()
	p.repeat(func(ctx context.Context) {
		list, _ := requests.List(ctx, metav1.ListOptions{FieldSelector: "spec.signerName=" + p.Signer})
		for _, r := range list.Items {
			if c := r.Status.Conditions; len(c) == 0 || c[0].Type != certificatesv1.CertificateApproved ||
				len(r.Status.Certificate) > 0 {
				continue
			}
			var err error
			if r.Status.Certificate, err = sign(ca, r.Spec.Request); err != nil {
				p.t.Errorf("sign %s: %v", r.Name, err)
				continue
			}
			_, _ = requests.UpdateStatus(ctx, &r, metav1.UpdateOptions{})
		}
	})
}

func sign(ca tls.Certificate, request []byte) ([]byte, error) {
	block, _ := pem.Decode(request) // the API server has validated it
	csr, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil {
		return nil, err
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		Subject: csr.Subject, DNSNames: csr.DNSNames, IPAddresses: csr.IPAddresses,
		NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(24 * time.Hour),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}, ca.Leaf, csr.PublicKey, ca.PrivateKey)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), err
}
