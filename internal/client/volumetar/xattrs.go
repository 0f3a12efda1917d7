package volumetar

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	xattrRecord = "SCHILY.xattr."
	accessACL   = "system.posix_acl_access"
	defaultACL  = "system.posix_acl_default"
	// maxXattr is the kernel's limit for a value, and for the list of names.
	maxXattr = 64 << 10
)

var (
	escapeXattr   = strings.NewReplacer("%", "%25", "=", "%3D")
	unescapeXattr = strings.NewReplacer("%25", "%", "%3D", "=")

	errXattrs = fmt.Errorf("the extended attributes are larger than %d bytes", maxRecords)
)

// privileged reports whether it takes more than the file's owner to set an attribute.
func privileged(name string) bool {
	return !strings.HasPrefix(name, "user.") && name != accessACL && name != defaultACL
}

// portable is false for the attributes that belong to a machine or a file system, such as the label of SELinux.
func portable(name string) bool {
	return !privileged(name) || name == "security.capability" || strings.HasPrefix(name, "trusted.")
}

func (e *entry) setXattr(name, value string) {
	if e.xattrs == nil {
		e.xattrs = map[string]string{}
	}
	e.xattrs[name] = value
}

func procPath(fd int) string { return "/proc/self/fd/" + strconv.Itoa(fd) }

// readXattrs reads the portable attributes of a file. Its descriptor may have O_PATH.
func (e *entry) readXattrs(fd int, buffer []byte) error {
	n, err := unix.Flistxattr(fd, nil)
	if n > 0 || errors.Is(err, unix.EBADF) {
		n, err = unix.Listxattr(procPath(fd), buffer[:maxXattr])
	}
	if errors.Is(err, unix.ENOTSUP) {
		return nil
	} else if err != nil {
		return err
	}
	total := 0
	for name := range strings.SplitSeq(string(buffer[:n]), "\x00") {
		if !portable(name) {
			continue
		}
		n, err := unix.Getxattr(procPath(fd), name, buffer[:maxXattr])
		if errors.Is(err, unix.ENODATA) {
			continue
		} else if err != nil {
			return err
		}
		if total += n; total > maxRecords {
			return errXattrs
		}
		e.setXattr(name, string(buffer[:n]))
	}
	return nil
}

// aclTags has the kernel's tags for the lines of an ACL. A line with an ID has twice the value.
var aclTags = map[string]uint16{"user": 0x01, "group": 0x04, "mask": 0x10, "other": 0x20}

// addACL converts the text that `tar --acls` writes, unless the entry also has the attribute. The kernel checks it.
func (e *entry) addACL(name, text string) {
	if text == "" || e.xattrs[name] != "" {
		return
	}
	const version = 2
	le := binary.LittleEndian
	acl := le.AppendUint32(nil, version)
	for line := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == '\n' || r == ',' }) {
		line, _, _ = strings.Cut(line, "#")
		kind, rest, _ := strings.Cut(line, ":")
		who, letters, _ := strings.Cut(rest, ":")
		tag, id, rights := aclTags[kind], uint64(math.MaxUint32), uint16(0)
		if who != "" {
			var err error
			if id, err = strconv.ParseUint(who, 10, 32); err != nil {
				e.namedACL = true
				return
			}
			tag *= 2
		}
		for bit, letter := range "xwr" {
			if strings.ContainsRune(letters, letter) {
				rights |= 1 << bit
			}
		}
		acl = le.AppendUint32(le.AppendUint16(le.AppendUint16(acl, tag), rights), uint32(id))
	}
	e.setXattr(name, string(acl))
}
