package devcluster

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

func TestKernelModules(t *testing.T) {
	var packed bytes.Buffer
	w, err := xz.NewWriter(&packed)
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(w, "B")
	p := vmPackages(t.TempDir())
	err = errors.Join(w.Close(), os.MkdirAll(p.path("lib/modules/6.1/kernel"), 0o755))
	for name, data := range map[string][]byte{
		"modules.builtin": []byte("kernel/fs/built_in.ko\n"),
		"kernel/a.ko":     []byte("A"), "kernel/b.ko.xz": packed.Bytes(), "kernel/c.ko.zst": zstd.EncodeTo(nil, []byte("C")),
		"kernel/short.ko.xz": packed.Bytes()[:30], "kernel/new.ko.lz": []byte("D"),
	} {
		err = errors.Join(err, os.WriteFile(p.path("lib/modules/6.1", name), data, 0o644))
	}
	if err != nil {
		t.Fatal(err)
	}
	for names, want := range map[string]string{
		"a b c built_in": "map[a:A b:B c:C] <nil>",
		"a in":           "the kernel 6.1 has the module in neither as a file nor built in",
		"short":          "read the module short.ko.xz",
		"new":            "unknown compression .lz",
	} {
		modules, err := p.modules(strings.Fields(names))
		if got := fmt.Sprintf("%s %v", modules, err); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", names, got, want)
		}
	}
}

func TestVMNeedsSignedPackages(t *testing.T) {
	need.Programs(t, "apt-get")
	need.File(t, debianKeyring)
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/Release") {
			w.WriteHeader(http.StatusNotFound)
		}
		fmt.Fprintln(w, "Components: main")
	}))
	defer mirror.Close()
	t.Setenv("DEBIAN_MIRROR", mirror.URL)
	t.Setenv("no_proxy", "127.0.0.1")
	_, err := unpackVMPackages(t.Context(), t.TempDir())
	if got := fmt.Sprint(err); !strings.Contains(got, "is not signed") || !strings.Contains(got, "set DEBIAN_MIRROR") {
		t.Errorf("got %s, want an error about the signature, with a remedy", got)
	}
}
