// Package testbed starts, waits for and removes the clusters of all tests and benchmarks.
//
// A cluster runs in a [Slot], which has its directory, ports and subnets. When the slot is released, the cluster stops.
// After a failure, its logs stay in .dev/test-logs. It is an error if a process, mount, device or rule is left.
package testbed

import (
	"os"
	"path/filepath"
)

// Root is the repository.
var Root = repository()

// Bin is the directory with the programs.
var Bin = filepath.Join(Root, "bin")

// Cache keeps downloads, and the image of the demo VM.
var Cache = filepath.Join(Root, ".dev", "test-cache")

// repository returns "/" if a test has started its own program somewhere else, as a helper.
func repository() string {
	dir, _ := os.Getwd()
	for dir = filepath.Join("/", dir); dir != "/"; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "test", "internal", "testbed")); err == nil {
			break
		}
	}
	return dir
}
