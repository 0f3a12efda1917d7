//go:build unix

package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestClientFlagsFile(t *testing.T) {
	for text, want := range map[string]string{
		"": "/usr/local/bin /given",
		"# mine\n\n  --program-dir=/opt/a=b\r\n--etc-dir=/ignored": "/opt/a=b /given",
		"\ufeff--program-dir=/opt":                                 "/opt /given",
		"\xff\xfe#\x00\r\x00\n\x00":                                "/usr/local/bin /given",
		"# mine\r--program-dir=/opt":                               "/opt /given",
		"--program-dir /opt":                                       `conf:1: "--program-dir /opt" must be FLAG=/ABSOLUTE/PATH`,
		"\n--program-dir=opt":                                      `conf:2: "--program-dir=opt" must be`,
		`--program-dir="/opt"`:                                     "without quotes",
		"--program-dir=/opt --etc-dir=/etc":                        "without quotes or spaces",
		"--remove=/":                                               "for one of --program-dir, ",
		"--program-dir=/a\n--program-dir=/opt":                     "conf:2: --program-dir is set twice",
	} {
		file, flags := filepath.Join(t.TempDir(), "conf"), newClientSetupCommand().Flags()
		if err := errors.Join(os.WriteFile(file, []byte(text), 0o644), flags.Parse([]string{"--etc-dir=/given"})); err != nil {
			t.Fatal(err)
		}
		err := readClientFlags(flags, file)
		got := flags.Lookup("program-dir").Value.String() + " " + flags.Lookup("etc-dir").Value.String()
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}
