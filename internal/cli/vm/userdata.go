package vm

import (
	"errors"
	"fmt"
	"io"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/textfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/cloudinit"
)

// readUserData must follow [publicKeys].
func (c *create) readUserData(stdin io.Reader) (err error) {
	switch c.userDataFile {
	case "":
		return nil
	case "-":
		c.userData, err = textfile.ReadFrom(stdin, corev1.MaxSecretSize)
	default:
		c.userData, err = textfile.Read(c.userDataFile)
	}
	if errors.Is(err, textfile.ErrTooLarge) || len(c.userData) > corev1.MaxSecretSize {
		err = errors.New("it is larger than a Secret can be: shorten it to 1 MiB, or compress it with gzip")
	} else if err == nil {
		err = c.checkUserData()
	}
	if err != nil {
		return fmt.Errorf("--user-data: %w", err)
	}
	return nil
}

func (c *create) checkUserData() error {
	text, err := cloudinit.ParseUserData(c.userData)
	if err == nil && text.MayOpenRoot() &&
		slices.ContainsFunc(keysIn(c.keys), func(k authorizedKey) bool { return len(k.options) > 0 }) {
		return errors.New("with disable_root: false, which an #include can have, too, cloud-init gives root the keys of " +
			"--ssh-key without their options: remove it, or list the keys with options under users")
	}
	return err
}
