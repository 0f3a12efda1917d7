// Package ocilog reads the log that runc and runsc write with --log-format json.
package ocilog

import (
	"encoding/json"
	"errors"
	"os"
)

// LastError returns the message of the last error in a log, or "" if there is none.
func LastError(log string) (message string) {
	f, err := os.Open(log)
	if err != nil {
		return ""
	}
	defer f.Close()
	for dec := json.NewDecoder(f); ; {
		var line struct{ Level, Msg string }
		if dec.Decode(&line) != nil {
			return message
		}
		if line.Level == "error" {
			message = line.Msg
		}
	}
}

// Explain returns the last error in the log of a runtime that has failed. Without one, it returns exit.
func Explain(log string, exit error) error {
	if message := LastError(log); message != "" {
		return errors.New(message)
	}
	return exit
}
