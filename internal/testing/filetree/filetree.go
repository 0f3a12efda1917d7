//go:build linux

// Package filetree creates and describes a tree with all that a copy of a volume must keep. It needs root.
package filetree

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

const script = `
long=$(printf 'n%.0s' $(seq 200))
mkdir -p empty shared/sub "$long/$long"
echo text > file; echo deep > "$long/$long/$long"; : > nothing; echo plain > shared/plain; echo s > setuid
echo odd > "$(printf 'line\nbreak \377')"
seq 1000 > numbers
ln file shared/second; ln file third; ln "$long/$long/$long" "$long/link"
ln -s /etc/passwd absolute; ln -s "../$long" relative; ln -P absolute shared/absolute; mkfifo shared/fifo
truncate -s 8M hole "$long/holes"
for at in 3 9 15 21 27 33 39; do echo $at | dd of="$long/holes" bs=64k seek=$at conv=notrunc status=none; done
echo end | dd of=tail bs=1M seek=2 status=none
chown -h 1234:5678 . file absolute setuid shared shared/fifo; chown 4000000000:3000000 numbers
chmod 4751 setuid; chmod 2770 shared; chmod 1777 .; chmod 0 empty
touch -h -d @1234567890.123456789 file absolute shared; touch -d @-1.25 nothing; touch -d @9000000000 numbers
`

// acl lets user 4321 read.
const acl = "\x02\x00\x00\x00" + "\x01\x00\x07\x00\xff\xff\xff\xff" + "\x02\x00\x04\x00\xe1\x10\x00\x00" +
	"\x04\x00\x05\x00\xff\xff\xff\xff" + "\x10\x00\x05\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"

// Fill creates the files in a directory.
func Fill(t testing.TB, dir string) {
	t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, x := range [][3]string{
		{".", "user.top", "1"}, {"file", "user.a=b%", "\x00\n\xff"}, {"numbers", "system.posix_acl_access", acl},
		{"shared", "system.posix_acl_default", acl},
	} {
		if err := unix.Setxattr(filepath.Join(dir, x[0]), x[1], []byte(x[2]), 0); err != nil {
			t.Fatal(x[1], err)
		}
	}
}

// File is what a copy keeps of a file.
type File struct {
	Mode, UID, GID uint32
	Modified       unix.Timespec
	Xattrs         []string
	// Content is a checksum, or the target of a link. First is the first name of the file.
	Content, First string
	Sparse         bool
}

// Describe returns the files of a tree, by their paths.
func Describe(t testing.TB, dir string) map[string]File {
	t.Helper()
	files, first := map[string]File{}, map[uint64]string{}
	err := filepath.WalkDir(dir+"/", func(path string, d fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err != nil {
			return err
		} else if err := unix.Lstat(path, &st); err != nil {
			return err
		}
		name := strings.TrimPrefix(path, dir)
		if first[st.Ino] == "" {
			first[st.Ino] = name
		}
		f := File{Mode: st.Mode, UID: st.Uid, GID: st.Gid, Modified: st.Mtim, First: first[st.Ino], Xattrs: xattrs(path)}
		if f.Content, _ = os.Readlink(path); d.Type().IsRegular() {
			var data []byte
			data, err = os.ReadFile(path)
			f.Content, f.Sparse = fmt.Sprintf("%x", sha256.Sum256(data)), st.Blocks*512 < st.Size/10
		}
		files[name] = f
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func xattrs(path string) (list []string) {
	buffer := make([]byte, 4096)
	n, _ := unix.Llistxattr(path, buffer)
	for name := range strings.SplitSeq(string(buffer[:max(n, 0)]), "\x00") {
		if n, err := unix.Lgetxattr(path, name, buffer); err == nil && name != "security.selinux" {
			list = append(list, fmt.Sprintf("%s=%q", name, buffer[:n]))
		}
	}
	slices.Sort(list)
	return list
}
