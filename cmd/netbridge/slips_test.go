package main

import (
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/slipwalk"
)

func TestSlips(t *testing.T) {
	slipwalk.Check(t, newRootCommand, "agent", "controller", "wireguard", "fixed-node")
}
