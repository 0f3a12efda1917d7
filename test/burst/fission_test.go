package burst

import (
	"encoding/base64"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func (s *scene) helm(args ...string) {
	s.Helper()
	args = append(args, "--namespace", s.ns, "--kubeconfig", cluster.KubeconfigFile())
	if out, err := exec.Command(filepath.Join(binDir, "helm"), args...).CombinedOutput(); err != nil {
		s.Fatalf("helm %s: %v\n%s", args[0], err, out)
	}
}

// installFission installs Fission's own chart, for the functions of another namespace.
func (s *scene) installFission(functions string) {
	for _, program := range []string{"fission-bundle", "fetcher", "environment"} {
		files := map[string]string{"/" + program: filepath.Join(binDir, "fission", program)}
		s.loadImage("dev.local/fission/"+program+":1", "/"+program, files)
	}
	source := s.moduleDir("fission", "github.com/fission/fission")
	s.kubectl("apply", "--server-side", "-k", source+"/crds/v1")
	s.Cleanup(func() {
		if s.Failed() {
			for _, namespace := range []string{s.ns, functions} {
				s.Log(kubectl("", "-n", namespace, "logs", "-l=pod-template-hash", "--all-containers", "--prefix"))
			}
		}
		// Fission must still run, to remove its finalizers.
		s.kubectl("-n", functions, "delete", "httptriggers,functions,packages,environments", "--all", "--timeout=2m")
		s.helm("uninstall", "fission")
	})
	s.helm("install", "fission", source+"/charts/fission-all", "--values=testdata/fission.yaml",
		"--set=defaultNamespace="+functions, "--wait", "--timeout="+s.timeout.String())
}

// Fission runs on the real node. The pods of its functions run on Nomad, because their namespace has the label.
//
//test:lane test-platforms
func TestPlatformFission(t *testing.T) {
	system, s := newScene(t), newScene(t)
	s.kubectl("label", "namespace", system.ns, s.ns, "burst-")
	s.kubectl("label", "namespace", s.ns, "nomad-kubelet.io/run=always")
	system.installFission(s.ns)
	create := func(kind, name, spec string, args ...any) {
		const head = "apiVersion: fission.io/v1\nkind: %s\nmetadata: {name: %s}\nspec: "
		s.applyWithRetries(fmt.Sprintf(head, kind, name)+fmt.Sprintf(spec, args...), "-n", s.ns, "-f-")
	}
	text := "{name: text, namespace: " + s.ns + "}"
	create("Environment", "text",
		`{version: 1, runtime: {image: "dev.local/fission/environment:1"}, terminationGracePeriod: 1}`)
	create("Package", "text", "{environment: %s, deployment: {type: literal, literal: %s}}",
		text, base64.StdEncoding.EncodeToString([]byte("hello from $HOSTNAME")))
	router := system.kubectl("get", "pods", "-l=svc=router", "-o=jsonpath={.items[0].status.podIP}")

	// poolmgr loads the function into a warm pod. newdeploy scales a Deployment from zero, and calls its Service.
	for _, executor := range []string{"poolmgr", "newdeploy"} {
		create("Function", executor, `{environment: %s, package: {packageref: %[1]s},
  InvokeStrategy: {StrategyType: execution, ExecutionStrategy: {ExecutorType: %s, MaxScale: 1}}}`, text, executor)
		create("HTTPTrigger", executor, "{relativeurl: /%s, methods: [GET], functionref: {type: name, name: %[1]s}}", executor)
		var answer string
		var err error
		if !within(s.timeout, func() bool {
			answer, err = get("http://"+router+":8888/"+executor, "", time.Minute)
			return strings.HasPrefix(answer, "hello from "+executor)
		}) {
			t.Fatalf("%s: got the answer %q (error: %v)", executor, answer, err)
		}
		pod := strings.TrimPrefix(answer, "hello from ")
		if node := s.kubectl("get", "pod", pod, "-o=jsonpath={.spec.nodeName}"); node != virtual {
			t.Errorf("%s has answered from %s, want %s", pod, node, virtual)
		}
	}
}
