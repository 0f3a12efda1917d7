// Package vmcopy compares kubectl cp with scp through port-forward, to the same VM. Run `make bench-vm-copy`.
package vmcopy
