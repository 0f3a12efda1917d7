package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// client-go logs a response that ends early, for example after Ctrl-C. The user sees only the command's own error.
func TestReportHasNoClientLog(t *testing.T) {
	if config := os.Getenv("TEST_DOCTOR_CONFIG"); config != "" {
		os.Args = []string{"nomad-kubelet", "doctor", "--config", config}
		main()
		return
	}
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "100")
		fmt.Fprint(w, "{")
	}))
	defer srv.Close()
	kubeconfig, config := filepath.Join(t.TempDir(), "kubeconfig"), filepath.Join(t.TempDir(), "config.yaml")
	for file, text := range map[string]string{
		kubeconfig: fmt.Sprintf(`{current-context: c, contexts: [{name: c, context: {cluster: c}}],
			clusters: [{name: c, cluster: {server: %q}}]}`, srv.URL),
		config: fmt.Sprintf("{kubeconfig: %q, nomad: {address: %q}, virtualNodes: [{name: nomad}]}", kubeconfig, srv.URL),
	} {
		if err := os.WriteFile(file, []byte(strings.ReplaceAll(text, "\t", " ")), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = []string{"TEST_DOCTOR_CONFIG=" + config}
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err == nil || !strings.Contains(string(out), "reading response body") {
		t.Errorf("got error %v, want a report with the error of the response:\n%s", err, out)
	}
	if got := stderr.String(); !strings.HasPrefix(got, "nomad-kubelet: ") || strings.Count(got, "\n") != 1 {
		t.Errorf("got on stderr, want only the command's error:\n%s", got)
	}
}
