//go:build unix

package textfile

import (
	"errors"
	"fmt"
	"os"
	"testing"
)

func TestPipeIsReadAgain(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	t.Cleanup(pipes.Clear)
	if _, err := w.WriteString("a: 1"); errors.Join(err, w.Close()) != nil {
		t.Fatal(err)
	}
	for range 2 {
		if got, err := Read(fmt.Sprint("/dev/fd/", r.Fd())); string(got) != "a: 1" || err != nil {
			t.Errorf("got %q and the error %v", got, err)
		}
	}
}
