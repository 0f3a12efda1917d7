// Package fsync makes files outlast a power cut.
package fsync

import (
	"errors"
	"os"
)

// Path waits until the content of a file, or the names in a directory, are on the disk. It is not for a path that a pod
// can change.
func Path(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
