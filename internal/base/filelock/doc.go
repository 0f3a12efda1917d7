// Package filelock locks files with flock(2). Waiting for a lock can be cancelled.
package filelock
