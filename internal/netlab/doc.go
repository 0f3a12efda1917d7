// Package netlab creates network namespaces for tests. They have no names: the kernel deletes a namespace
// when its thread, its file and its processes are gone. So nothing is left on the machine, no matter how the
// test process ends, and the machine's own devices, routes and rules never change.
package netlab
