package diskunpack

import (
	"archive/tar"
	"bufio"
	"errors"
	"fmt"
	"io"
	"path"
	"regexp"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskformat"
)

// mostEntries is more than an archive has beside its disk.
const mostEntries = 100

// chunk matches the name of a part of a file in an OVA (DSP0243, "chunkSize").
var chunk = regexp.MustCompile(`\.[0-9]{9}$`)

// archive is what is known of an OVA or a tar archive.
type archive struct {
	ova  bool
	disk *tar.Header // the first one. Its name can be empty
}

func (a *archive) String() string {
	if a.ova {
		return "an OVA"
	}
	return "a tar archive"
}

// unpackArchive writes the only disk of an OVA or a tar archive. No name in it becomes a path.
func (u *unpacker) unpackArchive(in io.Reader, layers int) error {
	var a archive
	files := tar.NewReader(in)
	content := bufio.NewReader(nil)
	for entries := 1; ; entries++ {
		h, err := files.Next()
		if err == io.EOF {
			break
		} else if err != nil {
			return damaged(diskformat.Tar, err)
		}
		content.Reset(layer{files, diskformat.Tar})
		switch disk, err := a.isDisk(h, content); {
		case err != nil:
			return err
		case entries > mostEntries, h.Typeflag == tar.TypeSymlink:
			return fmt.Errorf("is %s with links or more than %d files, like a root file system: use a disk image",
				&a, mostEntries)
		case disk && a.disk != nil:
			return fmt.Errorf("is %s with more than one disk (%.80q and %.80q): unpack it, and use the disk that boots",
				&a, a.disk.Name, h.Name)
		case disk:
			a.disk = h
			if err := u.unpack(content, layers+1); err != nil {
				return err
			}
		}
	}
	if a.disk == nil {
		return fmt.Errorf("is %s without a disk: use a disk image", &a)
	}
	_, err := io.Copy(io.Discard, in) // the checksum of a compression is at its end
	return err
}

// isDisk reports whether an entry is meant as a disk, even if its format cannot be used.
func (a *archive) isDisk(h *tar.Header, content *bufio.Reader) (bool, error) {
	name := strings.ToLower(path.Base(h.Name))
	switch kind := path.Ext(strings.TrimSuffix(name, ".gz")); { // an OVA can have any of its files compressed
	case h.Size == 0, strings.HasPrefix(name, "._"): // macOS keeps attributes in such files
		return false, nil
	case name == "vagrantfile", name == "metadata.json":
		return false, errors.New("is a Vagrant box: unpack it, and use its disk")
	case name == "ova.xml":
		return false, errors.New("is an XVA archive of Xen: export its disk as VHD")
	case kind == ".ovf":
		a.ova = true
		return false, nil
	case kind == ".mf", kind == ".cert", kind == ".nvram":
		return false, nil
	case a.ova && (kind == ".iso" || kind == ".flp" || name == "pad"): // oVirt aligns its disks with files of zeros
		return false, nil
	case chunk.MatchString(name) && a.ova:
		return false, errors.New("is an OVA whose disk is in several parts: unpack it, and join them")
	}
	head, err := content.Peek(diskformat.HeadSize)
	if err != nil && err != io.EOF {
		return false, err
	}
	format := diskformat.OfHead(head)
	if format == diskformat.Raw {
		return h.Size%diskformat.Sector == 0 && !isText(head), nil
	}
	return format != diskformat.Text && format != diskformat.Program, nil
}

// isText reports whether data has no control characters, unlike the first sectors of a disk.
func isText(data []byte) bool {
	return !strings.ContainsFunc(string(data), func(r rune) bool { return r < '\t' })
}
