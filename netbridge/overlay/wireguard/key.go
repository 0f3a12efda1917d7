package wireguard

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

// LoadKey reads this machine's private key. It creates the key if the file does not exist. It is
// safe for concurrent use, also by several processes.
func LoadKey(file string) (wgtypes.Key, error) {
	key, err := readKey(file)
	if !errors.Is(err, fs.ErrNotExist) {
		return key, err
	}
	if key, err = wgtypes.GeneratePrivateKey(); err != nil {
		return key, fmt.Errorf("create a private key: %w", err)
	}
	if err := writeKey(file, key); err != nil {
		return key, fmt.Errorf("save the private key: %w", err)
	}
	return readKey(file)
}

func readKey(file string) (wgtypes.Key, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return wgtypes.Key{}, fmt.Errorf("read the private key: %w", err)
	}
	key, err := wgtypes.ParseKey(strings.TrimSpace(string(data)))
	if err != nil {
		// Do not include the parser's error, because it could contain the private key.
		return key, fmt.Errorf("%s is not a valid WireGuard key: remove it to create a new one", file)
	}
	return key, nil
}

// writeKey writes the key atomically. It never replaces an existing file.
func writeKey(file string, key wgtypes.Key) error {
	f, err := os.CreateTemp(filepath.Dir(file), ".key-*") // 0600
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	_, err = f.WriteString(key.String() + "\n")
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Link(f.Name(), file); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	// Sync the directory, too, so that the key survives a power failure. If the key were lost, the other machines
	// would not recognize this machine.
	dir, err := os.Open(filepath.Dir(file))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
