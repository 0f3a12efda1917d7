package dev

import (
	"fmt"
	"regexp"
	"strings"
)

// webServer ends a kubectl run. The pod serves its name, and the caller's address at /cgi-bin/caller.
const webServer = `-- sh -c 'trap exit TERM; cd /tmp; hostname | tee index.html; mkdir cgi-bin
	printf "#!/bin/sh\necho; echo \$REMOTE_ADDR" >cgi-bin/caller; chmod +x cgi-bin/caller
	httpd -p 0.0.0.0:80; sleep 1d & wait'`

// expose gives each pod a Service with its name and port 81, and a headless one with the suffix -direct.
func (s *shell) expose(pods ...string) {
	for _, pod := range pods {
		s.run(fmt.Sprintf(`kubectl expose pod %s --port 81 --target-port 80
			kubectl expose pod %[1]s --name %[1]s-direct --cluster-ip None`, pod))
	}
}

// checkServices checks what a pod reaches by name. Both pods must run [webServer], and be exposed.
func (s *shell) checkServices(pod, other string) {
	s.t.Helper()
	in, address := s.inPod(pod)
	get := func(urls ...string) string { return in + "wget -qO- http://" + strings.Join(urls, " http://") }
	s.await(get(pod+".default.svc:81", other+":81", other+"-direct", other+"-direct/cgi-bin/caller"),
		"^"+regexp.QuoteMeta(strings.Join([]string{pod, other, other, address}, "\n"))+"$")
}

// inPod returns the start of a command that runs in a pod, and the pod's address.
func (s *shell) inPod(pod string) (prefix, address string) {
	return "timeout 20 kubectl exec " + pod + " -- ",
		s.run("kubectl wait --for=condition=Ready --timeout=90s -o jsonpath={.status.podIP} pod/" + pod)
}

// checkAPI calls the Service kubernetes with the token and the CA of a pod that runs [webServer]. busybox verifies no
// certificates, so kubectl runs in the pod's network.
func (s *shell) checkAPI(pod string) {
	s.t.Helper()
	in, address := s.inPod(pod)
	s.await(fmt.Sprintf(`account=/var/run/secrets/kubernetes.io/serviceaccount
		%[1]s cat $account/ca.crt >ca.crt
		for process in $(pgrep -f '^httpd -p 0.0.0.0:80'); do
			grep -qwF %[2]s /proc/$process/net/fib_trie || continue
			NO_PROXY='*' nsenter --net --target $process kubectl auth whoami --kubeconfig /dev/null --request-timeout 9s \
				--server "https://$(%[1]s sh -c 'echo $KUBERNETES_SERVICE_HOST')" \
				--certificate-authority ca.crt --token "$(%[1]s cat $account/token)"
		done`, in, address), "system:serviceaccount:default:default")
}

// testServicesOnThisMachine tests a cluster without separate clients, in [onOwnMachine]. It then kills kube-proxy.
func testServicesOnThisMachine(s *shell) {
	s.run("for pod in one two; do kubectl run $pod --image=busybox:1.36 " + webServer + "; done")
	s.expose("one", "two")
	s.checkServices("one", "two")
	s.checkAPI("one")
	s.await("kubectl exec one -- wget -qO- http://10.99.0.1:14642 || true", "Connection refused")
	s.await("nomad-kubelet dev status", `coredns +\d+ +healthy\nkube-proxy +\d+ +healthy`)
	s.run("kill -KILL $(cat .dev/run/{kube-proxy,coredns}.pid); nft list table ip kube-proxy")
}
