package vmimage

import (
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/hex"
	"fmt"
	"hash"
	"io"
	"strings"
)

// kinds are the supported checksums.
var kinds = map[string]func() hash.Hash{"md5": md5.New, "sha1": sha1.New, "sha256": sha256.New, "sha512": sha512.New}

// checksum is the expected checksum of an image. The zero value accepts all images.
type checksum struct {
	kind, want string
	sum        hash.Hash
}

// parseChecksum parses a value such as "sha256:<hex>". An empty string gives a checksum that matches every image.
func parseChecksum(s string) (checksum, error) {
	if s == "" {
		return checksum{}, nil
	}
	kind, want, _ := strings.Cut(s, ":")
	newHash, known := kinds[kind]
	if !known {
		return checksum{}, fmt.Errorf("annotation nomad-kubelet.io/image-checksum: "+
			"%q must be md5, sha1, sha256 or sha512, a colon and the checksum", s)
	}
	c := checksum{kind: kind, want: strings.ToLower(want), sum: newHash()}
	if value, err := hex.DecodeString(want); err != nil || len(value) != c.sum.Size() {
		return checksum{}, fmt.Errorf("annotation nomad-kubelet.io/image-checksum: "+
			"%q must have %d hexadecimal digits after the colon", s, 2*c.sum.Size())
	}
	return c, nil
}

func (c checksum) String() string { return c.kind + ":" + c.want }

// writer returns a writer that computes the checksum. Write the whole image to it before calling verify.
func (c checksum) writer() io.Writer {
	if c.sum == nil {
		return io.Discard
	}
	return c.sum
}

func (c checksum) verify() error {
	if c.sum == nil {
		return nil
	}
	if have := hex.EncodeToString(c.sum.Sum(nil)); have != c.want {
		return fmt.Errorf("the checksum is %s:%s instead of %s: "+
			"correct annotation nomad-kubelet.io/image-checksum or the image", c.kind, have, c)
	}
	return nil
}
