// Package imageapi is the part of the agent's API that is about the images of a client, apart from any allocation. An
// older agent answers with 404.
package imageapi

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"time"

	"github.com/distribution/reference"
)

const (
	// A GET request to ListPath returns a stream with an [Inventory] for each change.
	ListPath = "/images"
	// WishPath takes a POST of a [Wish].
	WishPath = "/images/wishes"
)

// Lease is how long a [Wish] holds. Nothing withdraws one, so a lost or late message does no lasting harm.
const Lease = 30 * time.Second

// A Key identifies an image: the full name of a container image, or a hash for a URL, which can contain a password.
type Key string

// KeyOf returns the key of a container image, or "" if the name is invalid.
func KeyOf(name string) Key {
	ref, err := reference.ParseDockerRef(name)
	if err != nil {
		return ""
	}
	return Key(ref.String())
}

// IsHash reports whether the key is that of a URL.
func (k Key) IsHash() bool { return !strings.Contains(string(k), "/") }

// Source is an image as a pod names it.
type Source struct {
	// Name is that of a container image, or the URL of a VM's disk. The other fields are for a URL.
	Name         string   `json:"name"`
	Checksum     string   `json:"checksum,omitempty"`
	PrivateHosts []string `json:"privateHosts,omitempty"`
	// DiskMB is the size that the unpacked image must fit, or 0.
	DiskMB int64 `json:"diskMB,omitempty"`
}

// IsURL reports whether the image is on a web server.
func (s Source) IsURL() bool { return strings.Contains(s.Name, "://") }

// Key returns "" for a path on the client, and for an invalid name. For a URL, it is the name in package vmimage.
func (s Source) Key() Key {
	if s.IsURL() {
		return Key(fmt.Sprintf("%x", sha256.Sum256([]byte("url\x00"+s.Name+"\x00"+s.Checksum))))
	}
	return KeyOf(s.Name)
}

// Image is an image that a client has.
type Image struct {
	Keys  []Key `json:"keys"`
	Bytes int64 `json:"bytes"`
}

// Inventory has the largest images of a client, in that order.
type Inventory []Image

// The bounds of an [Inventory].
const MostImages, MostKeys = 200, 5

// A Wish asks for the images of a pod that has no client yet. It never has a login.
type Wish struct {
	Namespace string   `json:"namespace"`
	Images    []Source `json:"images"`
	// Floors ends the pulls.
	Floors []Floor `json:"floors"`
}

// Floor is what must stay available on the file system at a path.
type Floor struct {
	Path   string `json:"path"`
	Bytes  int64  `json:"bytes"`
	Inodes int64  `json:"inodes"`
}

// NamespaceImages is how many images a client pulls or keeps for the wishes of one namespace.
const NamespaceImages = 8
