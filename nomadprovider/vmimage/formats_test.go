//go:build !race

package vmimage

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskunpack"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/vm"
)

// A vendor publishes one disk in formats that the real programs make. The race detector needs more memory than the
// process that unpacks them may have.
type vendor struct {
	*Cache
	t   *testing.T
	dir string
	url string
}

// recipes are shell functions. The file raw is the disk, and has 8 MiB.
const recipes = `
to() { format=$1; shift; qemu-img convert -f raw -O $format "$@" raw out; }
stream() { qemu-img convert -f raw -O vmdk -o subformat=streamOptimized raw $1; }
poke() { printf "$2" | dd of=out bs=1 seek=$1 conv=notrunc status=none; }
begin() { cp raw out; poke 0 "$1"; }
vbox() { # VirtualBox's VHD, whose geometry is less than its size
	to vpc -o force_size=on; poke 28 vbox; poke 56 '\0\360\4\21'; poke 64 '\0\0\0\0'
	sum=$((0xffff - ($(od -An -v -tu1 -N512 out | xargs | tr ' ' +))))
	poke 64 "$(printf '\\377\\377\\%o\\%o' $((sum / 256)) $((sum % 256)))"
}
wrap() { "$@" <out >next; mv next out; }
echo '<?xml version="1.0"?><Envelope/>' >a.ovf; echo 'SHA256(a.ovf)= 0' >a.mf
`

func newVendor(t *testing.T) *vendor {
	t.Helper()
	need.Root(t)
	programs := []devcluster.Prerequisite{
		devcluster.Program("qemu-img", "qemu-utils"), devcluster.Program("xz", "xz-utils"),
		devcluster.Program("zstd", "zstd"), devcluster.Program("bzip2", "bzip2"),
	}
	err := devcluster.Require(t.Context(), programs, need.Everything(), t.Output())
	need.That(t, err == nil, fmt.Sprint(err))
	v := &vendor{Cache: newCache(t), t: t, dir: t.TempDir()}
	v.check = vm.CheckDisk
	web := httptest.NewServer(http.FileServer(http.Dir(v.dir)))
	t.Cleanup(web.Close)
	v.url = web.URL + "/out"
	v.sh(`seq 20000 >raw; truncate -s 7M raw; seq 100 >>raw; truncate -s $((8 * 1048576 - 4)) raw; echo end >>raw
		printf '\0\0\0\0' | dd of=raw conv=notrunc status=none`)
	return v
}

func (v *vendor) sh(script string) {
	v.t.Helper()
	cmd := exec.CommandContext(v.t.Context(), "sh", "-ec", recipes+script)
	cmd.Dir = v.dir
	if out, err := cmd.CombinedOutput(); err != nil {
		v.t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// publish runs a script that makes the file out, and returns its URL.
func (v *vendor) publish(script string) URL {
	v.t.Helper()
	v.sh("rm -f out\n" + script)
	data, err := os.ReadFile(filepath.Join(v.dir, "out"))
	if err != nil {
		v.t.Fatal(err)
	}
	return URL{Address: v.url, PrivateHosts: local, Checksum: fmt.Sprintf("sha256:%x", sha256.Sum256(data))}
}

// wantDisk fails unless an image is the vendor's disk in a format, and is stored like any other.
func (v *vendor) wantDisk(what, format string, f *os.File, err error) {
	v.t.Helper()
	if err != nil || f == nil {
		v.t.Errorf("%s: got %v, %v", what, f, err)
		return
	}
	defer f.Close()
	data := content(v.t, f)
	if want := fmt.Sprintf("sha256-%x", sha256.Sum256(data)); filepath.Base(f.Name()) != want {
		v.t.Errorf("%s: got the name %s, want %s", what, f.Name(), want)
	}
	if format == "raw" && len(data) != 8<<20 {
		v.t.Errorf("%s: got %d bytes", what, len(data))
	}
	out, err := exec.Command("qemu-img", "compare", "-f", "raw", "-F", format, v.dir+"/raw", f.Name()).CombinedOutput()
	if err != nil {
		v.t.Errorf("%s: %v: %s", what, err, out)
	}
	info, _ := f.Stat()
	if s := info.Sys().(*syscall.Stat_t); s.Uid != 0 || info.Mode() != 0o444 || s.Blocks*512 > 1<<20 {
		v.t.Errorf("%s: got the owner %d, the mode %s and %d blocks", what, s.Uid, info.Mode(), s.Blocks)
	}
	if left := v.files(v.t, partial); len(left) > 0 {
		v.t.Errorf("%s: got the partial files %q", what, left)
	}
}

// wantError fails unless a fetch has failed with a text, and has left nothing.
func (v *vendor) wantError(what, want string, err error) {
	v.t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		v.t.Errorf("%s: got %v, want %q", what, err, want)
	}
	for _, dir := range []string{images, names, partial} {
		for _, name := range v.files(v.t, dir) {
			v.t.Errorf("%s: got the file %s/%s", what, dir, name)
			os.Remove(filepath.Join(v.Cache.dir, dir, name))
		}
	}
}

// The checksum in each URL is that of the download.
func TestPublishedFormats(t *testing.T) {
	v := newVendor(t)
	for format, scripts := range map[string][]string{
		"raw": {
			"gzip <raw >out", "bzip2 <raw >out", "xz -0 <raw >out", "zstd <raw >out", "zstd --long=27 <raw >out",
			"xz -0 --lzma2=preset=0,dict=64MiB --block-size=512KiB <raw >out; head -c 8 /dev/zero >>out",
			"pzstd -q -p 2 <raw >out", `(printf '\137\52\115\30\1\0\0\0x'; zstd <raw) >out`,
			"(head -c 1M raw | xz -0 -C none; tail -c 7M raw | xz -0 -T2 -C sha256) >out",
			"(head -c 1M raw | bzip2; tail -c 7M raw | bzip2) >out", "zstd -q -19 raw -o out",
			"(head -c 1M raw | gzip; tail -c 7M raw | gzip; echo '# a signature') >out",
			"to vpc -o subformat=fixed,force_size=on", "to vpc -o subformat=fixed,force_size=on; wrap gzip",
			"yes | head -c 1024 >README; tar -czf out README raw", "tar -cS raw | xz -0 >out",
			"tar -cS --format=pax raw >out", "mkdir d; cp raw d; head -c 4096 raw >d/._raw; tar -c --format=v7 d >out",
		},
		"qcow2": {
			"to qcow2; wrap xz -0", "to qcow2 -c; wrap bzip2", "to vmdk", "stream out", "to vmdk; wrap gzip",
			"to vpc", "vbox", "to vhdx", "to vhdx; wrap zstd", "to vdi", "to vdi -o static=on",
			"stream a.vmdk; head -c 2048 raw >a.nvram; cp raw a.iso; tar -c a.ovf a.mf a.vmdk a.nvram a.iso >out",
			"stream a.vmdk; gzip -f a.vmdk; tar -c a.ovf a.vmdk.gz a.mf >out",
			"tar -c a.ovf a.vmdk.gz | xz -0 >out",
			"gzip -kf a.nvram a.iso; tar -c a.ovf a.vmdk.gz a.nvram.gz a.iso.gz >out",
			"head -c 1440K raw >a.flp; seq 300 >a.cert; tar -c a.ovf a.mf a.cert a.flp a.vmdk.gz >out",
			"to qcow2; mv out disk; head -c 2560 /dev/zero >pad; tar -c a.ovf pad disk >out", // as oVirt does
		},
	} {
		for _, script := range scripts {
			f, err := v.For(diskunpack.Request{Disk: 9 << 20}).Fetch(t.Context(), v.publish(script))
			v.wantDisk(script, format, f, err)
		}
	}
}

func TestUnusableFormats(t *testing.T) {
	v := newVendor(t)
	const secret = "--object secret,id=s,data=x"
	for _, tc := range [][2]string{
		{`begin 'PK\3\4'`, "is a zip archive: unpack it"},
		{`begin '7z\274\257\47\34'`, "is a 7z archive"},
		{`begin 'Rar!\32\7\1'`, "is a rar archive"},
		{`begin '\4\42\115\30'`, "is an lz4 file"},
		{`begin 'LUKS\272\276'`, "LUKS"},
		{`begin 'PK\3\4'; wrap gzip`, "is a gzip file, whose content is a zip archive"},
		{"xz -0 --format=lzma <raw >out", "is an lzma file"},
		{"echo '<html>' | gzip >out", "a web page"},
		{"gzip </dev/null >out", "its size is 0 bytes"},
		{"to qed", "is a QED disk"},
		{"to qcow", "qcow version 1"},
		{"to parallels", "is a Parallels disk"},
		{"to qcow2 " + secret + " -o encrypt.format=aes,encrypt.key-secret=s; wrap gzip", "is encrypted"},
		{"qemu-img create -f qcow2 -F raw -b $PWD/raw out; wrap xz -0", "more than one file"},
		{"qemu-img create -f qcow2 -o data_file=$PWD/data out 1M; wrap zstd", "more than one file"},

		{"to vmdk -o subformat=monolithicFlat; truncate -s 1024 out", "is a VMDK descriptor"},
		{"to vmdk -o subformat=monolithicFlat; wrap sed 1d; truncate -s 1024 out", "is a VMDK descriptor"},
		{"to vmdk -o subformat=twoGbMaxExtentSparse; mv out-s001 out", "one part of a VMDK disk"},
		{`to vmdk; poke 12 '\0\0\0\0\0\0\0\0'`, "is a VMDK descriptor"},
		{"stream parent; qemu-img create -f vmdk -F vmdk -b $PWD/parent out", "is a differencing VMDK disk"},
		{`to vpc; poke 63 '\4'`, "is a differencing VHD disk"},
		{`to vhdx; poke $((3 * 1048576 + 65536 + 4)) '\2'`, "is a differencing VHDX disk"},
		{`to vdi; poke 76 '\4'`, "is a differencing VDI disk"},
		{`begin vhdxfile`, "is a VHDX disk that qemu-img cannot convert"},

		{"stream a.vmdk; cp a.vmdk b.vmdk; tar -c a.ovf a.vmdk b.vmdk >out", `an OVA with more than one disk ("a.vmdk"`},
		{"tar -c a.ovf a.mf >out", "is an OVA without a disk"},
		{"cp a.vmdk a.vmdk.000000000; tar -c a.ovf a.vmdk.000000000 >out", "in several parts"},
		{"to vmdk -o subformat=monolithicFlat; mv out flat.vmdk; tar -c a.ovf flat.vmdk >out", "is a VMDK descriptor"},
		{"echo {} >metadata.json; tar -cz raw metadata.json >out", "is a Vagrant box"},
		{"ln -s raw link; tar -cz link >out", "like a root file system"},
		{"mkdir many; (cd many; touch $(seq 100)); tar -c many >out", "more than 100 files"},

		{"gzip <raw | head -c 20000 >out", "is a gzip file that cannot be unpacked: unexpected EOF"},
		{"tar -cz raw >out; poke $(($(wc -c <out) - 8)) abcd", "is a gzip file that cannot be unpacked"},
		{"zstd <raw | head -c -5 >out", "is a zstd file that cannot be unpacked"},
		{"bzip2 <raw | head -c -5 >out", "is a bzip2 file that cannot be unpacked"},
		{`xz -0 --block-size=1MiB <raw >a.xz
			head -c $(xz --robot -lv a.xz | awk '$1 == "block" && $3 == 3 { print $5 }') a.xz >out`,
			"is an xz file that cannot be unpacked"},
		{"tar -c raw | head -c 1M >out", "a tar archive that cannot be unpacked"},
	} {
		_, err := v.Fetch(t.Context(), v.publish(tc[0]))
		v.wantError(tc[0], tc[1], err)
	}
}

func TestBombs(t *testing.T) {
	v := newVendor(t)
	const larger = "has more than the disk's 8 MiB when it is unpacked"
	for _, tc := range []struct {
		script string
		disk   diskunpack.DiskSize
		want   string
	}{
		{"head -c 100M /dev/zero | zstd >out", 8 << 20, larger},
		{"truncate -s 1T holes; tar -cS holes >out; rm holes", 8 << 20, larger},
		{"truncate -s 100M skipped.mf; tar -c skipped.mf raw | zstd >out", 8 << 20, larger},
		{"qemu-img create -f vdi out 9M", 8 << 20, larger},
		{"qemu-img create -f vhdx out 3T", 0, "the limit of 2 TiB"},
		{"gzip <raw | gzip | gzip | gzip >out", 0, "more than 3 layers"},
		{"zstd --long=28 <raw >out", 0, "needs too much memory"},
		// A dictionary of 1 GiB, and the CRC of that header.
		{`xz -0 -T1 <raw >out; poke 16 '\44'
			head -c 20 out | tail -c 8 | gzip | tail -c 8 | head -c 4 | dd of=out bs=1 seek=20 conv=notrunc`,
			0, "needs too much memory"},
	} {
		_, err := v.For(diskunpack.Request{Disk: tc.disk}).Fetch(t.Context(), v.publish(tc.script))
		v.wantError(tc.script, tc.want, err)
	}
}

func TestWrongChecksumIsNotUnpacked(t *testing.T) {
	v := newVendor(t)
	u := v.publish("cp raw out")
	v.publish("gzip <raw >out")
	_, err := v.For(diskunpack.Request{Events: func(_, message string) { t.Error(message) }}).Fetch(t.Context(), u)
	v.wantError("the checksum of the content", "the checksum is", err)
}

func TestWithoutQemuImg(t *testing.T) {
	v := newVendor(t)
	path := os.Getenv("PATH")
	fetch := func(script string) (*os.File, error) {
		u := v.publish(script)
		t.Setenv("PATH", "")
		defer t.Setenv("PATH", path)
		return v.Fetch(t.Context(), u)
	}
	_, err := fetch("to vmdk")
	v.wantError("VMDK", "install the package qemu-utils", err)
	f, err := fetch("to vpc -o subformat=fixed,force_size=on; wrap xz -0")
	v.wantDisk("a fixed VHD", "raw", f, err)
}

func TestPackedDiskInContainerImage(t *testing.T) {
	v := newVendor(t)
	v.publish("to vhdx; wrap gzip")
	data, _ := os.ReadFile(v.dir + "/out")
	var events []string
	c := v.For(diskunpack.Request{Events: func(reason, _ string) { events = append(events, reason) }})
	f, err := c.Copy(t.Context(), "id", "", (&image{files: map[string]string{"/disk/a": string(data)}}).at)
	v.wantDisk("vhdx.gz", "qcow2", f, err)
	if got := fmt.Sprint(events); !strings.Contains(got, "Unpacking Converting") {
		t.Errorf("got the events %s", got)
	}
}

// A file of the client is unpacked once for each of its versions. Other files stay in place.
func TestImport(t *testing.T) {
	v := newVendor(t)
	unpacked, path := 0, v.dir+"/out"
	c := v.For(diskunpack.Request{Events: func(_, message string) {
		if !strings.Contains(message, ": ") {
			unpacked++
		}
	}})
	v.publish("to vdi; chmod 600 out; cp -p out vdi")
	for i, step := range []struct {
		script string
		want   int
	}{{"", 1}, {"", 1}, {"sleep 0.02; cp -p vdi out", 2}} {
		v.sh(step.script)
		f, err := c.Import(t.Context(), path)
		if v.wantDisk(fmt.Sprint("step ", i), "qcow2", f, err); unpacked != step.want {
			t.Errorf("step %d: got %d conversions, want %d", i, unpacked, step.want)
		}
	}
	for _, script := range []string{"cp raw out", "to qcow2", "to qed", "mkfifo out", ""} {
		v.sh("rm out; " + script)
		if f, err := c.Import(t.Context(), path); f != nil || err != nil {
			t.Errorf("%q: got %v, %v", script, f, err)
		}
	}
}

// Earlier releases have stored an OVA as a raw disk. A new pod gets its disk without a download.
func TestOVAOfEarlierRelease(t *testing.T) {
	v := newVendor(t)
	u := v.publish("stream a.vmdk; tar -c a.ovf a.vmdk >out")
	ova, _ := os.ReadFile(v.dir + "/out")
	name := strings.Replace(u.Checksum, ":", "-", 1)
	old := filepath.Join(v.Cache.dir, images, name)
	record := fmt.Sprintf("%s/names/%x", v.Cache.dir, sha256.Sum256([]byte("url\x00"+u.Address+"\x00"+u.Checksum)))
	for path, data := range map[string][]byte{old: ova, record: []byte(`{"image":"` + name + `","etag":"1"}`)} {
		if err := os.WriteFile(path, data, 0o444); err != nil {
			t.Fatal(err)
		}
	}
	u.Policy = PullNever
	f, err := v.Fetch(t.Context(), u)
	v.wantDisk("the OVA", "qcow2", f, err)
	if r := readRecord(record); err == nil && (r.Image != filepath.Base(f.Name()) || r.ETag != "1") {
		t.Errorf("got the record %+v", r)
	}
	if now, err := os.ReadFile(old); !bytes.Equal(now, ova) {
		t.Errorf("the image of earlier VMs has changed (error: %v)", err)
	}
}
