//go:build !linux

package install

func deleteKubeProxyTables() error { return nil }
