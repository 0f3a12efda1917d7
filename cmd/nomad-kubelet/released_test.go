package main

import (
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/released"
)

func TestReleasedFlags(t *testing.T) {
	released.Check(t, "../../test/compat/testdata/flags-nomad-kubelet.txt", released.Flags(newRootCommand()))
}
