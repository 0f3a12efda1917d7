package reconnect

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestPluginDirs(t *testing.T) {
	for want, texts := range map[string][]string{
		"/opt/cni/bin /usr/libexec/cni": {"client {\n # cni_path = \"/a\"\n /*\n cni_path = \"/b\"\n */\n}"},
		"/a /b":                         {`client { cni_path = "/a:/b" } // cni_path = "/c"`},
		"/late":                         {`client { cni_path = "/early" }`, `{"x": "http://y", "client": {"cni_path": "/late"}}`, "client {}"},
	} {
		files := []string{filepath.Join(t.TempDir(), "missing")}
		for _, text := range texts {
			file := filepath.Join(t.TempDir(), "config")
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			files = append(files, file)
		}
		if got := strings.Join(PluginDirs(files), " "); got != want {
			t.Errorf("%q: got %s, want %s", texts, got, want)
		}
	}
}
