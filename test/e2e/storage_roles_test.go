package e2e

import (
	"fmt"
	"strings"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/dialback"
)

// testRoles has a user with an exec plugin. The administrator of the other tests has a client certificate.
func (u volumeUser) testRoles() {
	t, user, account := u.t, u, u.ns+":default"
	do := func(args string) string { return kubectl(t, strings.Fields("-n "+u.ns+" "+args)...) }
	config, err := clientcmd.LoadFromFile(u.kubeconfig)
	must(t, err)
	must(t, clientcmd.ResolveLocalPaths(config))
	const version = "client.authentication.k8s.io/v1"
	name := config.Contexts[config.CurrentContext].AuthInfo
	config.AuthInfos[name] = &clientcmdapi.AuthInfo{Exec: &clientcmdapi.ExecConfig{
		APIVersion: version, InteractiveMode: clientcmdapi.NeverExecInteractiveMode, Command: "/bin/echo",
		Args: []string{fmt.Sprintf(`{"apiVersion": %q, "kind": "ExecCredential", "status": {"token": %q}}`,
			version, strings.TrimSpace(do("create token default")))},
	}}
	user.kubeconfig, user.stdin = t.TempDir()+"/kubeconfig", emptyArchive
	must(t, clientcmd.WriteToFile(*config, user.kubeconfig))
	grant := func(binding, permission string) {
		do("create " + binding + " --serviceaccount " + account)
		eventually(t, time.Minute, "the binding applies", func() error {
			_, err := tryKubectl(t, "",
				strings.Fields("--kubeconfig "+user.kubeconfig+" -n "+u.ns+" auth can-i "+permission)...)
			return err
		})
	}
	u.place(newClaim("data", "1Mi"), "client-1")
	u.place(newClaim("other", "1Mi"), "client-1")

	grant("rolebinding admin --clusterrole admin", "delete pvc")
	user.fails("list", "ClusterRoleBinding for nomad-kubelet-volume-connect")
	grant("clusterrolebinding "+u.ns+" --clusterrole nomad-kubelet-volume-connect", "create csr")
	for _, verb := range []string{"list", "export", "import", "move"} {
		user.fails(verb+" data", "may not "+verb+" claim "+u.ns+"/data")
		do("create role " + verb + " --verb create --resource-name data --resource persistentvolumeclaims/" + verb)
		grant("rolebinding "+verb+" --role "+verb, "create pvc/data --subresource "+verb)
		user.ok(verb + " data")
		user.fails(verb+" other", "may not "+verb+" claim "+u.ns+"/other")
	}
	user.fails("move --from client-1", "may not move the claims of namespace")
	u.deploy(t, u.ns, "both", 0, mountClaim("data"), alsoClaim("other"))
	user.fails("move data --apply", "move together.*may not move claim "+u.ns+"/other")
	grant("rolebinding all --clusterrole nomad-kubelet-volume-move", "create pvc --subresource move")
	user.says("move data --apply", "Moved .*data.*Moved .*other")

	// A claim gives no access to a volume that it only names.
	thief := newClaim("thief", "1Mi")
	thief.Spec.VolumeName = do("get pvc other -o jsonpath={.spec.volumeName}")
	createClaim(t, u.ns, thief)
	u.fails("export thief", "not bound")

	u.checkOwnLimits()

	for node, want := range map[string]string{
		"nomad": "Forbidden", fmt.Sprint("https:nomad:", u.Ports.Kubelet): "Forbidden",
		fmt.Sprint("https:nomad:", u.Ports.Webhook): "NotFound",
	} {
		out, _ := tryKubectl(t, "", "--kubeconfig", user.kubeconfig, "get", "--raw", "/api/v1/nodes/"+node+"/proxy/pods")
		if !strings.Contains(out, want) {
			t.Errorf("the kubelet API at %s: got %.200q, want %s", node, out, want)
		}
	}
	eventually(t, time.Minute, "the user's requests are deleted", func() error {
		if out := do("get csr"); strings.Contains(out, account) {
			return fmt.Errorf("got %s", out)
		}
		return nil
	})
}

// checkOwnLimits checks the admission policies for what the command has added to the service account.
func (u volumeUser) checkOwnLimits() {
	t, ctx, config := u.t, u.t.Context(), rest.CopyConfig(restCfg)
	config.Impersonate.UserName = "system:serviceaccount:kube-system:nomad-kubelet"
	own := kubernetes.NewForConfigOrDie(config)
	denied := func(what string, err error) {
		if !strings.Contains(fmt.Sprint(err), "nomad-kubelet may change only") {
			t.Errorf("%s: got %v, want a denial", what, err)
		}
	}
	identity, err := dialback.NewIdentity()
	must(t, err)
	request := &certificatesv1.CertificateSigningRequest{ObjectMeta: metav1.ObjectMeta{Name: u.ns}}
	request.Spec.SignerName, request.Spec.Usages = "example.com/other", []certificatesv1.KeyUsage{"any"}
	request.Spec.Request, err = identity.Request()
	must(t, err)
	_, err = kube.CertificatesV1().CertificateSigningRequests().Create(ctx, request, metav1.CreateOptions{})
	must(t, err)
	denied("another request", own.CertificatesV1().CertificateSigningRequests().Delete(ctx, u.ns, metav1.DeleteOptions{}))
	claim, err := kube.CoreV1().PersistentVolumeClaims(u.ns).Create(ctx, newClaim("new", "1Mi"), metav1.CreateOptions{})
	must(t, err)
	for key, value := range map[string]string{"selected-node": "regular", "storage-provisioner": "nomad"} {
		claim.ResourceVersion, claim.Annotations = "", map[string]string{"volume.kubernetes.io/" + key: value}
		_, err := own.CoreV1().PersistentVolumeClaims(u.ns).Update(ctx, claim, metav1.UpdateOptions{})
		denied(key, err)
	}
}
