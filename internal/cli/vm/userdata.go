package vm

import (
	"errors"
	"fmt"
	"io"
	"os"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/cloudinit"
)

func (c *create) readUserData(stdin io.Reader) (err error) {
	switch c.userDataFile {
	case "":
		return nil
	case "-":
		c.userData, err = io.ReadAll(io.LimitReader(stdin, corev1.MaxSecretSize+1))
	default:
		c.userData, err = os.ReadFile(c.userDataFile)
	}
	if err == nil && len(c.userData) > corev1.MaxSecretSize {
		err = errors.New("it is larger than a Secret can be: shorten it to 1 MiB, or compress it with gzip")
	} else if err == nil {
		err = cloudinit.Validate(userDataVolume, c.userData)
	}
	if err != nil {
		return fmt.Errorf("--user-data: %w", err)
	}
	return nil
}
