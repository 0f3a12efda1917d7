// Package netlab creates network namespaces for tests. The namespaces have no entry in /run/netns, so the kernel
// deletes each one when no thread, open file or process uses it. Nothing remains even if the test process is killed.
// The machine's own devices, routes and rules never change.
package netlab
