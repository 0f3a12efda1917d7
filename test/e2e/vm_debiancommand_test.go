package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmimages"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/debianguest"
)

// The command vm works with the cloud-init, OpenSSH and systemd-resolved of Debian 13. The user-data adds an account that
// comes first in the alphabet, and its last line fails only in the clone. So two boots are enough.
//
//test:lane test-cloud-init
func TestVMCommandWithCloudInit(t *testing.T) {
	ns := namespace(t, kube)
	nameImage(t, "debian:13", debianguest.Install(t, cacheDir()))
	t.Parallel() // only now, so that the guest is built once
	sh := shellOf(t, cluster)
	sh.prefix += "vm() { nomad-kubelet vm -n " + ns + ` "$@"; }; `
	sh.do(`for key in own backup alice; do ssh-keygen -q -t ed25519 -N '' -f $key; done
		{ cat own.pub; echo "restrict,command=\"echo only backups\" $(cat backup.pub)"; } >keys`, "")
	alice := sh.do("cat alice.pub", "^ssh-ed25519 ")
	must(t, os.WriteFile(filepath.Join(sh.home, "user-data"), []byte(`#cloud-config
users: [default, {name: alice, ssh_authorized_keys: [`+alice+`]}]
runcmd:
- test $(hostname) != twin-0
`), 0o600))
	kubectl(t, "-n", ns, "create", "service", "clusterip", "db", "--tcp", "5432")

	sh.do("vm create debian --image debian:13 --user-data user-data --ssh-key keys --cpus 500m --disk 2Gi",
		"VM debian is running")
	sh.do("vm ssh debian -i own -- 'whoami | tee note'", "^debian$")
	sh.do("vm ssh alice@debian -i alice -- whoami", "^alice$")
	sh.do("vm ssh debian -i backup -- sudo whoami", "^only backups$")
	sh.do(`vm ssh debian -i own --config >config
		scp -qF config $(awk '$1 == "Host" { print $2 }' config):note .; cat note`, "^debian$")

	sh.do("vm exec debian -- sh -c 'ls /run/systemd/network; grep ^hosts: /etc/nsswitch.conf'", `(?s)netplan-eth0.* resolve `)
	for service, names := range map[string]string{
		"-n " + ns + " db":      "db db." + ns + " db." + ns + ".svc db." + ns + ".svc.cluster.local",
		"-n default kubernetes": "kubernetes.default kubernetes.default.svc",
	} {
		address := sh.do("kubectl get service "+service+" -o jsonpath={.spec.clusterIP}", `^[\d.]+$`)
		sh.do("vm exec debian -- sh -ec 'for n in "+names+"; do getent hosts $n || echo no $n; done' | cut -d ' ' -f 1 | uniq",
			"^"+address+"$")
	}

	sh.do("! vm clone debian twin", `(?s)runcmd.*cloud-init has failed in VM twin`)
	sh.do("vm ssh twin -i own -- 'cat note; hostname'", "^debian\ntwin-0$")
	sh.do("for name in debian twin; do vm exec $name -- cut -d ' ' -f 2 /etc/ssh/ssh_host_ed25519_key.pub; done | uniq | wc -l",
		"^2$")
	sh.do("vm delete twin --yes; vm delete debian --yes", "")
}

// nameImage makes a name of `vm create --image` mean a file, until the test ends.
func nameImage(t *testing.T, name, file string) {
	t.Helper()
	set := func(list string) {
		patch, _ := json.Marshal(map[string]any{"data": map[string]string{vmimages.Key: list}}) // has only strings
		_, err := kube.CoreV1().ConfigMaps(vmimages.Namespace).
			Patch(context.WithoutCancel(t.Context()), vmimages.ConfigMap, types.MergePatchType, patch, metav1.PatchOptions{})
		must(t, err)
	}
	old, err := kube.CoreV1().ConfigMaps(vmimages.Namespace).Get(t.Context(), vmimages.ConfigMap, metav1.GetOptions{})
	must(t, err)
	t.Cleanup(func() { set(old.Data[vmimages.Key]) })
	set(fmt.Sprintf("names: {%q: {image: %q}}", name, file))
}
