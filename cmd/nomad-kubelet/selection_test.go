package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/cmdtree"
)

// serveAPI sets KUBECONFIG to an API server that has the given JSON for each path.
func serveAPI(t *testing.T, answers map[string]string) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if answers[r.URL.Path] == "" {
			w.WriteHeader(http.StatusNotFound)
		}
		fmt.Fprint(w, answers[r.URL.Path])
	}))
	t.Cleanup(srv.Close)
	t.Setenv("NOMAD_ADDR", srv.URL)
	t.Setenv("KUBECONFIG", writeFile(t, "kubeconfig", fmt.Sprintf("{current-context: c, "+
		"contexts: [{name: c, context: {cluster: c}}], clusters: [{name: c, cluster: {server: %q}}]}", srv.URL)))
}

func writeFile(t *testing.T, name, text string) (path string) {
	path = filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}

// outputOf returns all that a command prints, with its error.
func outputOf(t *testing.T, args string) string {
	var out strings.Builder
	root := newRootCommand()
	root.SetOut(&out)
	root.SetErr(&out)
	err := cmdtree.Execute(t.Context(), root, strings.Fields(args))
	return fmt.Sprint(out.String(), err)
}

// The installation is in the namespace infra. shop and office have the label and a pod.
func TestNamespaceFlags(t *testing.T) {
	pod := func(namespace string) string {
		return fmt.Sprintf(`{"metadata": {"namespace": %q, "name": "web"}, "spec": {"nodeName": "nomad"}}`, namespace)
	}
	serveAPI(t, map[string]string{
		"/apis/rbac.authorization.k8s.io/v1/clusterrolebindings": `{"items": [
			{"metadata": {"name": "nomad-kubelet"}, "subjects": [{"namespace": "infra"}]}]}`,
		"/api/v1/namespaces/infra/configmaps/nomad-kubelet": `{"data": {"config.yaml": "cluster: a"}}`,
		"/api/v1/namespaces": `{"items": [{"metadata": {"name": "shop", "labels": {"nomad-kubelet.io/run": "always"}}},
			{"metadata": {"name": "office", "labels": {"nomad-kubelet.io/run": "true"}}}]}`,
		"/api/v1/namespaces/shop":      "{}",
		"/api/v1/namespaces/shop/pods": `{"items": [` + pod("shop") + "]}",
		"/api/v1/pods":                 `{"items": [` + pod("shop") + "," + pod("office") + "]}",
	})
	t.Setenv("PATH", filepath.Dir(writeFile(t, "kubectl", `#!/bin/sh
[ "$3" = --namespace=infra ] && echo '{"checks": [{"result": "warn", "found": "shop/web, office/web",
	"namespaces": {"shop": "shop/web", "office": "office/web"}}]}'`)))
	for _, command := range []string{"pods", "status"} {
		for flags, all := range map[string]bool{"": true, "-A": true, "-n infra": true, "-n shop": false, "-n shop -A": true} {
			out := outputOf(t, command+" "+flags)
			if !strings.Contains(out, "shop/web") || strings.Contains(out, "office") != all ||
				strings.Contains(out, "remove the label") {
				t.Errorf("%s %s:\n%s", command, flags, out)
			}
		}
	}
	for _, command := range []string{"pods", "status", "test", "bundle " + t.TempDir() + "/a.zip"} {
		if out := outputOf(t, command+" -n typo"); !strings.HasPrefix(out, "-n: ") {
			t.Errorf("%s -n typo:\n%s", command, out)
		}
	}
}

// On a development cluster, status runs its own program as doctor.
func init() {
	if len(os.Args) > 1 && os.Args[1] == "doctor" {
		fmt.Println("{}")
		os.Exit(0)
	}
}

// A development cluster has no Deployment in any namespace.
func TestNamespaceKeepsItsLabel(t *testing.T) {
	for _, name := range []string{"first", "nomad-kubelet-east"} {
		namespace := `{"metadata": {"name": "` + name + `", "labels": {"nomad-kubelet.io/run": "always"}}}`
		serveAPI(t, map[string]string{
			"/api/v1/namespaces": `{"items": [` + namespace + "]}", "/api/v1/namespaces/" + name: namespace,
			"/apis/rbac.authorization.k8s.io/v1/clusterrolebindings": "{}",
		})
		t.Setenv("PATH", t.TempDir())
		for _, file := range []string{"nomad-kubelet.yaml", "logs/nomad-kubelet.log"} {
			if err := os.MkdirAll(filepath.Join(filepath.Dir(os.Getenv("KUBECONFIG")), file), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		if out := outputOf(t, "status -n "+name); !strings.Contains(out, "namespace "+name) ||
			strings.Contains(out, "remove the label") {
			t.Errorf("status -n %s:\n%s", name, out)
		}
	}
}

func TestSnapshotsOfAllNamespaces(t *testing.T) {
	serveAPI(t, map[string]string{"/apis/apps/v1/statefulsets": "{}", "/api/v1/pods": "{}", "/api/v1/persistentvolumeclaims": "{}"})
	for args, want := range map[string]string{"-A": "No snapshots found", "-A web": "does not work with -A"} {
		if out := outputOf(t, "vm snapshots "+args); !strings.Contains(out, want) {
			t.Errorf("%s: got %s, want %s", args, out, want)
		}
	}
}
