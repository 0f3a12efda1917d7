//go:build !linux

package hostcheck

import "github.com/nomad-kubelet/nomad-kubelet/internal/base/report"

// Tap finds nothing, because only Linux runs VMs.
func Tap() []report.Check { return nil }
