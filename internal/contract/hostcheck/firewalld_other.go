//go:build !linux

package hostcheck

func firewalldTrusts() (devices []string, running bool) { return nil, false }
