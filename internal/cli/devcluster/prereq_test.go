package devcluster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestFailedInstallationShowsEndOfLog(t *testing.T) {
	dir := t.TempDir()
	const apt = "#!/bin/sh\nseq -f \"$1 line %g.\" 100\n[ $1 = update ] || { echo 'E: no space' >&2; exit 100; }\n"
	if err := os.WriteFile(filepath.Join(dir, "apt-get"), []byte(apt), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	log := filepath.Join(dir, "log")
	err := aptInstall(t.Context(), []string{"a"}, log)
	if err == nil || !strings.Contains(err.Error(), "E: no space") || strings.Contains(err.Error(), "line 50.") {
		t.Errorf("got %v, want only the end of the output", err)
	}
	if data, err := os.ReadFile(log); strings.Count(string(data), "\n") != 201 {
		t.Errorf("the log lacks lines (error: %v):\n%s", err, data)
	}
}
