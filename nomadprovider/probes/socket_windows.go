package probes

import "syscall"

type socket = syscall.Handle
