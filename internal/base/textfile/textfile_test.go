package textfile

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestDecoding(t *testing.T) {
	for file, want := range map[string]string{
		"":                             "",
		"a":                            "a",
		"\xef\xbb\xbfü\r\n":            "ü\r\n",
		"\xff\xfe\xfc\x00\r\x00":       "ü\r",
		"\xfe\xff\x00\xfc\x00\n":       "ü\n",
		"\x1f\x8b\x08\xff\xfe\x00\x80": "\x1f\x8b\x08\xff\xfe\x00\x80",
	} {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := Read(path); string(got) != want || err != nil {
			t.Errorf("%q: got %q and the error %v, want %q", file, got, err, want)
		}
	}
}

func TestLimit(t *testing.T) {
	if got, err := ReadFrom(strings.NewReader("\ufeffabc"), 3); string(got) != "abc" || err != nil {
		t.Errorf("at the limit: got %q and the error %v", got, err)
	}
	if _, err := ReadFrom(strings.NewReader("abcd"), 3); !errors.Is(err, ErrTooLarge) {
		t.Errorf("above the limit: got the error %v", err)
	}
	disk := filepath.Join(t.TempDir(), "disk")
	if err := errors.Join(os.WriteFile(disk, nil, 0o600), os.Truncate(disk, 64<<30)); err != nil {
		t.Fatal(err)
	}
	_, read := Read(disk)
	for _, err := range []error{read, CheckSize(disk)} {
		if !errors.Is(err, ErrTooLarge) || !strings.Contains(err.Error(), disk) {
			t.Errorf("got the error %v, want one that names the file", err)
		}
	}
}
