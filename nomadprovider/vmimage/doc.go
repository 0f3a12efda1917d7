// Package vmimage fetches the disk images of VMs, and caches them on the Nomad client. Each disk image comes from a
// source: a URL, a file in a container image, or a file of the client. The cache has it as qcow2 or raw, so it unpacks
// and converts other formats.
//
// A [Cache] is a directory:
//
//	images/sha256-<hex>  the disk images, named by the SHA-256 of their content; they never change
//	names/<hex>          one JSON file for each source; it points to the disk image last fetched from there
//	partial/<random>     files that are being written; the writer holds a lock on the file
//	locks/<hex>          the lock of a source, while it is looked up or fetched
//	locks/evict          the lock for evictions
//
// In names/ and locks/, <hex> is a SHA-256 that identifies the source. Each namespace also has its own lock for it.
//
// All locks use flock, so the kernel releases them when their process exits. Each user of a disk image holds a shared
// lock on it. A disk image can be evicted only if it is unlocked and its last request is at least an hour old. This
// hour gives a restarted agent time to lock its disk images again.
package vmimage
