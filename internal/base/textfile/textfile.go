// Package textfile reads the text files that a user names in a flag or a setting.
package textfile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sync"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/interrupt"
)

// Limit is the size of the largest text.
const Limit = 32 << 20

// ErrTooLarge means that a text exceeds its limit.
var ErrTooLarge = errors.New("is too large")

// pipes has the text of each pipe, by its path. A pipe, such as <(helm get values), can be read only once.
var pipes sync.Map

// Read returns the text of a file. A byte order mark selects UTF-8 or UTF-16, and is removed. Without one, the bytes
// stay as they are.
func Read(path string) ([]byte, error) {
	if info, err := os.Stat(path); err != nil || info.Mode().IsRegular() {
		return readFile(path)
	} else if text, ok := pipes.Load(path); ok {
		return text.([]byte), nil
	}
	text, err := interrupt.Await(func() ([]byte, error) { return readFile(path) })
	if err == nil {
		pipes.Store(path, text)
	}
	return text, err
}

func readFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := decode(f, Limit)
	if errors.Is(err, ErrTooLarge) {
		return nil, tooLarge(path)
	}
	return text, err
}

// ReadFrom is [Read] for a stream, such as standard input, with a limit in bytes.
func ReadFrom(r io.Reader, limit int) ([]byte, error) {
	return interrupt.Await(func() ([]byte, error) { return decode(r, limit) })
}

func decode(r io.Reader, limit int) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(transform.NewReader(r, unicode.BOMOverride(transform.Nop)), int64(limit)+1))
	if err != nil {
		return nil, err
	} else if len(text) > limit {
		return nil, ErrTooLarge
	}
	return text, nil
}

// CheckSize is for a file that a library reads, whole. It leaves all other errors to that library.
func CheckSize(path string) error {
	if info, err := os.Stat(path); err == nil && info.Size() > Limit {
		return tooLarge(path)
	}
	return nil
}

func tooLarge(path string) error {
	return fmt.Errorf("%s %w: name a text file of at most %d MiB", path, ErrTooLarge, Limit>>20)
}
