package main

import (
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/released"
)

func TestReleasedFlags(t *testing.T) {
	released.Check(t, "../../test/compat/testdata/flags-netbridge.txt", released.Flags(newRootCommand()))
}
