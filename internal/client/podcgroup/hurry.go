package podcgroup

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// Hurry raises the CPU weight to the kernel's default, unless it is higher. [VM.Relax] undoes that. The CPU limit stays.
// Several processes can call both at the same time.
func (c VM) Hurry() error {
	return c.with(func(p placement) error {
		file, usual := p.weightFile()
		now, err := os.ReadFile(filepath.Join(p.Dirs["cpu"], file))
		if n, _ := strconv.Atoi(strings.TrimSpace(string(now))); err != nil || n >= usual {
			return err
		}
		// Unlike a file, a link has its content from the start.
		if err := os.Symlink(strings.TrimSpace(string(now)), c.ownWeight()); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		return p.setWeight(usual)
	})
}

// Relax restores the weight from before the first [VM.Hurry].
func (c VM) Relax() error {
	own, err := os.Readlink(c.ownWeight())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return c.with(func(p placement) error { return p.setWeight(own) })
}

func (c VM) ownWeight() string { return filepath.Join(c.Dir, ".vm-weight") }

func (p placement) weightFile() (name string, usual int) {
	if p.V2 {
		return "cpu.weight", 100
	}
	return "cpu.shares", 1024
}

// setWeight takes a value in the unit of [placement.weightFile].
func (p placement) setWeight(value any) error {
	file, _ := p.weightFile()
	err := put(p.Dirs["cpu"], file, value)
	if p.V2 && len(p.Own) > 0 { // this level competes with the containers
		err = errors.Join(err, put(filepath.Dir(p.Dirs["cpu"]), file, value))
	}
	return err
}
