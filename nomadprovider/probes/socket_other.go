//go:build !windows

package probes

// socket is the type of a socket in system calls.
type socket = int
