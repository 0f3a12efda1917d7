package devcluster

import (
	"os"
	"strings"
	"testing"
)

func TestDirectoryWithFilesOfTheUser(t *testing.T) {
	for entry, refused := range map[string]bool{
		"images/photos": true, "nomad/jobs": true, "pki": false, "run/prove": false, "src/a": false,
	} {
		dir := t.TempDir()
		if err := os.MkdirAll(dir+"/"+entry, 0o755); err != nil {
			t.Fatal(err)
		}
		err := newCluster(Options{Dir: dir}).resume()
		if (err != nil) != refused || refused && !strings.Contains(err.Error(), "--dir") {
			t.Errorf("with %s: got %v", entry, err)
		}
	}
}
