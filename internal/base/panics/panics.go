// Package panics keeps a bug that one object triggers from ending the process. Each new leader would meet the same
// object.
package panics

import (
	"fmt"
	"runtime/debug"
)

// Recover turns a panic into an error with its stack. The caller must defer it.
func Recover(err *error) {
	if cause := recover(); cause != nil {
		*err = fmt.Errorf("internal error: %v\n%s", cause, debug.Stack())
	}
}

// Catch returns the error of f, or its panic as an error.
func Catch(f func() error) (err error) {
	defer Recover(&err)
	return f()
}
