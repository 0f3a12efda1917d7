// Package vmimage fetches the disk images of VMs from web servers and container images, and caches them on the Nomad
// client. The URL or container image is called the source.
//
// A [Cache] is a directory:
//
//	images/sha256-<hex>  the images, named by the SHA-256 of their content; they never change
//	names/<hex>          the last known image of a source, as JSON; the file name is the SHA-256 of the source's name
//	partial/<random>     files that are being written; the writer holds a lock on the file
//	locks/<00..ff>       locks for looking up or fetching a source, by the first byte of the SHA-256 of its name
//	locks/evict          the lock for evictions
//
// All locks use flock, so the kernel releases them when their process exits. Each user of an image holds a shared lock
// on it. An image can be evicted only if it is unlocked and its last request is at least an hour old. This hour gives a
// restarted agent time to lock its images again.
package vmimage
